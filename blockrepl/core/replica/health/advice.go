package health

import "github.com/blockrepl/blockrepl/journal/record"

// Advice is one action for the operator. In a list each is an alternative, unless Then makes it the next step
// of the previous one. Package explain renders it.
type Advice struct {
	Do      Do
	Then    bool
	At      []record.ServerID // do it at any one of these; nil: at this server
	Highest bool              // do it at the one with the highest number, of these or of all
	Servers []record.ServerID // the servers it concerns
	// Off lists servers that must be powered off, which this server cannot verify.
	Off []record.ServerID
	// Lost is a server that runs, but whose earlier data must be gone for good. It may only be unmounted.
	Lost   record.ServerID
	Resync bool // excluding the server causes its resync
	Alone  bool // excluding the server leaves one copy in sync
	Loss   bool // records held only by other servers are lost
	Flags  []string
	Seq    record.Seq
	Path   string
}

// Do is the kind of action.
type Do string

// Commands. Their arguments are the volume and any Servers.
const (
	DoStatus    Do = "status"
	DoPromote   Do = "promote"
	DoForget    Do = "forget"
	DoTakeBack  Do = "take-back" // forget --undo
	DoResolve   Do = "resolve"   // a split brain, in favour of Servers[0] and not of Servers[1]
	DoInit      Do = "init"
	DoAddMember Do = "member-add"
)

// Actions other than commands.
const (
	DoWait         Do = "wait"          // for a change in progress
	DoStopClients  Do = "stop-clients"  // of the volume
	DoStart        Do = "start"         // Servers
	DoStartMore    Do = "start-more"    // servers
	DoStartAll     Do = "start-all"     // and find out why they stop
	DoReach        Do = "reach"         // Servers: check them for a master, then start them or repair the network
	DoRestart      Do = "restart"       // or repair Servers[0]
	DoCheck        Do = "check"         // the disk of Servers[0], and the network to it
	DoCheckDisk    Do = "check-disk"    // of this server
	DoRepairDisk   Do = "repair-disk"   // of Servers[0], then restart it
	DoMakeSpace    Do = "make-space"    // on Servers[0], in the file system of Path
	DoRestore      Do = "restore"       // the lost data of one of Servers
	DoRestoreImage Do = "restore-image" // the right one of this server
	DoSwapBack     Do = "swap-back"     // the data directory of Servers[0], which has another one's
	DoFindSwapped  Do = "find-swapped"  // likewise, of one of Servers
	DoStop         Do = "stop"          // this server
	DoSwitchOff    Do = "switch-off"    // Servers[0]
	DoFindRecord   Do = "find-record"   // start a server that has Seq, then restart this one
	DoGiveUp       Do = "give-up"       // the volume, whose image is the state before Seq
	DoConfigure    Do = "configure"     // all servers alike, then restart the changed ones
	DoUnconfigure  Do = "unconfigure"   // take the volume out of this server's configuration
)

// Command reports whether a is a command that changes something.
func (a *Advice) Command() bool {
	switch a.Do {
	case DoPromote, DoForget, DoTakeBack, DoResolve, DoInit, DoAddMember:
		return true
	}
	return false
}

// PromoteAt advises promoting one of these in-sync servers.
func PromoteAt(list ...record.ServerID) Advice { return Advice{Do: DoPromote, At: list} }

// Resolve advises choosing between the two masters of a split brain.
func Resolve(a, b record.ServerID) []Advice {
	return []Advice{{Do: DoStopClients}, {Do: DoResolve, Then: true, Servers: []record.ServerID{a, b}}, {Do: DoResolve, Servers: []record.ServerID{b, a}}}
}

// promoteHighest advises abandoning the records that only lost servers hold.
var promoteHighest = Advice{Do: DoPromote, Highest: true, Loss: true}
