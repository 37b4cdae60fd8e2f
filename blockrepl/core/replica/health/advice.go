package health

import "github.com/blockrepl/blockrepl/journal/record"

// Advice is one action that the operator should take. The entries of a list are alternatives, but an entry with Then
// set is the next step after the previous entry. Package explain renders an Advice in English.
type Advice struct {
	Do      Do
	Then    bool
	At      []record.ServerID // the operator acts on any one of these servers; nil: on this server
	Highest bool              // act on the server with the highest record number, among At or among all
	Servers []record.ServerID // the servers that the action is about
	// Off lists servers that must be powered off, which this server cannot verify.
	Off []record.ServerID
	// Lost is a running server whose earlier data must be gone for good before the operator acts. This server cannot
	// verify that, because the disk with that data may merely be unmounted.
	Lost   record.ServerID
	Resync bool // excluding the server causes its resync
	Alone  bool // excluding the server leaves one copy in sync
	Loss   bool // records held only by other servers are lost
	Flags  []string
	Seq    record.Seq
	Path   string
}

// Do is the kind of action that an Advice recommends.
type Do string

// These actions are blockrepl commands. Their arguments are the volume and Advice.Servers.
const (
	DoStatus    Do = "status"
	DoPromote   Do = "promote"
	DoForget    Do = "forget"
	DoTakeBack  Do = "take-back" // undo the exclusion of a server, with `forget --undo`
	DoResolve   Do = "resolve"   // resolve a split brain: keep the side of Servers[0], and give up that of Servers[1]
	DoInit      Do = "init"
	DoAddMember Do = "member-add"
)

// Actions other than commands.
const (
	DoWait         Do = "wait"          // wait for a change that is in progress
	DoStopClients  Do = "stop-clients"  // stop the volume's clients
	DoStart        Do = "start"         // start the servers in Advice.Servers
	DoStartMore    Do = "start-more"    // start or repair more servers, whichever they are
	DoStartAll     Do = "start-all"     // find out why servers keep restarting, and start all of them
	DoReach        Do = "reach"         // see if one of Servers is the master; then start them, or repair the network
	DoRestart      Do = "restart"       // restart or repair Servers[0]
	DoCheck        Do = "check"         // check the disk of Servers[0], and the network to that server
	DoCheckDisk    Do = "check-disk"    // check this server's disk
	DoRepairDisk   Do = "repair-disk"   // repair the disk of Servers[0], then restart that server
	DoMakeSpace    Do = "make-space"    // free some space on Servers[0], in the file system of Path
	DoRestore      Do = "restore"       // restore the lost data directory and image of one of Servers
	DoRestoreImage Do = "restore-image" // put this server's right image back
	DoSwapBack     Do = "swap-back"     // put the data directory of Servers[0] back; it runs on a wrong one
	DoFindSwapped  Do = "find-swapped"  // find which of Servers has the wrong data directory, and put the right one back
	DoStop         Do = "stop"          // stop this server
	DoSwitchOff    Do = "switch-off"    // power off Servers[0]
	DoFindRecord   Do = "find-record"   // start a server that has record Seq, then restart this server
	DoGiveUp       Do = "give-up"       // give the volume up; its image holds the state before record Seq
	DoConfigure    Do = "configure"     // make all configurations equal, then restart the changed servers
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

// promoteHighest advises promoting the server with the highest record number. That gives up the records that only lost
// servers hold.
var promoteHighest = Advice{Do: DoPromote, Highest: true, Loss: true}
