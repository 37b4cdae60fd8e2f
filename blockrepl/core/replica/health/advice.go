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

// Action is what all advice of one kind has in common. Its texts have placeholders, which package explain fills.
type Action struct {
	Operation string   // the command, or "" for manual work
	Arguments []string // the command's arguments after the volume's name; {id} is the first of Advice.Servers
	Sentence  string   // the manual work
}

// Actions describes each kind of advice.
var Actions = map[Do]Action{}

func command(do Do, operation string, arguments ...string) Do {
	Actions[do] = Action{Operation: operation, Arguments: arguments}
	return do
}

func manual(do Do, sentence string) Do {
	Actions[do] = Action{Sentence: sentence}
	return do
}

// These actions are blockrepl commands.
var (
	DoStatus    = command("status", "status")
	DoPromote   = command("promote", "volume promote")
	DoForget    = command("forget", "volume member exclude", "{id}")
	DoTakeBack  = command("take-back", "volume member exclude", "{id}", "--undo")
	DoResolve   = command("resolve", "volume resolve", "--winner", "{id}") // resolve a split brain: keep the side of Servers[0], and give up that of Servers[1]
	DoInit      = command("init", "volume init")
	DoAddMember = command("member-add", "volume member add", "{id}")
)

// Actions other than commands. {server} is the first of Advice.Servers, {any} is any of them, and {start} says how to
// bring them all back.
var (
	DoWait         = manual("wait", "wait for a minute")
	DoAwaitResync  = manual("await-resync", "wait for the resync; if it does not end, give {server} a faster link or disk, or slow the clients down with the option bandwidth")
	DoStopClients  = manual("stop-clients", "stop the clients of {volume} and compare both sides")
	DoStart        = manual("start", "{start}")
	DoStartMore    = manual("start-more", "start or repair more servers")
	DoStartAll     = manual("start-all", "find out why servers restart, and start all of them")
	DoReach        = manual("reach", "{start}, or repair the network")
	DoRestart      = manual("restart", "repair or restart {server}")
	DoCheck        = manual("check", "check the disk of {server} and the network to it")
	DoCheckDisk    = manual("check-disk", "check this server's disk")
	DoRepairDisk   = manual("repair-disk", "repair the disk of {server}, and restart it")
	DoMakeSpace    = manual("make-space", "free some space on {server}{path}")
	DoRestore      = manual("restore", "restore the data directory and image of {any}, both of the same moment")
	DoRestoreImage = manual("restore-image", "put the right image back, and restart this server")
	DoSwapBack     = manual("swap-back", "put the data directory of {server} back in its place")
	DoFindSwapped  = manual("find-swapped", "find out which has the wrong data directory, {any}, and put the right one back")
	DoStop         = manual("stop", "stop this server")
	DoSwitchOff    = manual("switch-off", "switch {server} off")
	DoFindRecord   = manual("find-record", "start a server that has record {number}, and restart this one")
	DoGiveUp       = manual("give-up", "give the volume up: its image is the state before record {number}")
	DoConfigure    = manual("configure", "make the configurations equal, and restart the servers whose configuration changed")
	DoUnconfigure  = manual("unconfigure", "remove the volume from this server's configuration, and restart this server")
)

// Command reports whether a is a command that changes something.
func (a *Advice) Command() bool { return a.Do != DoStatus && Actions[a.Do].Operation != "" }

// PromoteAt advises promoting one of these in-sync servers.
func PromoteAt(list ...record.ServerID) Advice { return Advice{Do: DoPromote, At: list} }

// Resolve advises choosing between the two masters of a split brain.
func Resolve(a, b record.ServerID) []Advice {
	return []Advice{{Do: DoStopClients}, {Do: DoResolve, Then: true, Servers: []record.ServerID{a, b}}, {Do: DoResolve, Servers: []record.ServerID{b, a}}}
}

// promoteHighest advises promoting the server with the highest record number. That gives up the records that only lost
// servers hold.
var promoteHighest = Advice{Do: DoPromote, Highest: true, Loss: true}
