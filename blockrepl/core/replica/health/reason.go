package health

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Reason is one fact that explains a volume's condition or a command's result. Package explain fills the
// sentence of its kind with its fields.
type Reason struct {
	Why     Why
	Servers []record.ServerID
	Seq, Of record.Seq
	For     time.Duration
	Others  time.Duration
	Disk    wire.Disk
	Peer    PeerState
	Votes   Votes
	Role    roster.Role // the member's role that the reason is about; 0: none
	// Text is an error message or text from a peer.
	Text  string
	About []any   // arguments of the kinds in detail.go
	Cause *Reason // the fact that caused this one; nil: none is known
}

// Votes counts all voters, the reachable ones and the number needed.
type Votes struct{ Of, Have, Need int }

// Why is the kind of a Reason. Each kind is declared with its sentence, whose placeholders name the fields that it uses:
//
//	{server}, {others}, {servers}  the first of Servers, the rest, and all; {are} and {they are} agree with all
//	{number}, {of}                 Seq and Of
//	{time}, {wait}, {least}        For; For as a latency, and Others
//	{have}, {voters}, {need}       Votes
//	{text}, {because}              Cause, or else Text; the same in parentheses, if there is any
//	{peer}, {state}                Peer with its cause; the same as a suffix, if it says anything
//	{role}, {usage}                Role and Disk
//	{0}, {1}, ...                  About
//	{volume}, {at}                 the volume's name; this server's name, if the text is read elsewhere
type Why string

// Sentences has the template of each kind of reason.
var Sentences = map[Why]string{}

// worded declares a kind of reason.
func worded(why Why, sentence string) Why {
	if Sentences[why] != "" {
		panic("blockrepl: bug: two reasons are called " + why)
	}
	Sentences[why] = sentence
	return why
}

// Why this server cannot take part.
var (
	WhyFailed      = worded("failed", "{at}{text}")
	WhySplit       = worded("split", "this server and {server} each continued without the other")
	WhyKeptOff     = worded("kept-off", "{text} must wait on this server, because of earlier writes on the side of {server} in the split brain")
	WhyNotBelieved = worded("not-believed", "{at}{text}")
	WhyOnlyInSync  = worded("only-in-sync", "no other server is in sync")
	WhyAllLost     = worded("all-lost-data", "every other server in sync has lost data too")
	WhyEpochsFull  = worded("history-full", "the master has restarted or changed {number} times since all servers were last in sync; few more can be recorded, so this server no longer leads by itself")
	WhyResyncing   = worded("resyncing", "this server's image is being resynced from the master; this server cannot be promoted until that ends")
	WhyRemoved     = worded("removed", "this server is no longer one of the volume's servers ({servers})")
	WhyDiskHangs   = worded("disk-hangs", "this server's journal has not finished an fsync for {time}; its last durable record number is {number}")
)

// Why the volume has not been created.
var (
	WhyExists         = worded("exists", "the volume exists on {server}")
	WhyMayExist       = worded("may-exist", "no link to {servers}, where the volume may exist")
	WhyNotMember      = worded("not-member", "the volume exists on {server}, but this server is not one of its servers ({others})")
	WhyAwaitsMaster   = worded("awaits-master", "the volume exists on {server}, but there is no link to its master, {others}, which is to copy it here")
	WhyConfigs        = worded("configurations", "the configurations differ: {text}")
	WhyMissing        = worded("missing", "the volume is created when all its servers are connected; missing: {servers}")
	WhyCopyToCome     = worded("copy-to-come", "this server has never had the volume, which exists on {server}; the master will copy it here")
	WhyHasContent     = worded("has-content", "the volume is not created by itself, since the image of {servers} may hold data")
	WhyPromisedOther  = worded("promised-other", "this server has left it to {server} to create the volume; was the order of the servers in the configuration changed?")
	WhyAwaitsCreation = worded("awaits-creation", "{server} has not created the volume yet")
)

// Why a master's writes are blocked.
var (
	WhyLacksRecord    = worded("lacks-record", "writes are blocked: {server} needs record {number}, which this server can no longer read and no other server has")
	WhyMending        = worded("mending", "writes are blocked: {server} needs record {number}, which is damaged in this server's journal; the other servers are asked for it")
	WhyHandoverTarget = worded("heir", "this server is stopping, and {server} may already have taken over")
	WhyBecoming       = worded("becoming", "this server is becoming the master")
	WhyAwaits         = worded("awaits", "it waits for {servers}")
	WhyAwaitsDisk     = worded("awaits-disk", "this server waits for its own disk")
	WhyCutOff         = worded("cut-off", "no link to {servers}: writes are blocked here, and another server may be the master by now")
	WhyWaitsFor       = worded("waits-for", "writes are blocked, waiting for {server}: {peer}")
	WhyNoRoster       = worded("no-roster", "writes are blocked: {server} answers, but has not accepted a change of the in-sync set for {time}")
	WhyNoProgress     = worded("no-progress", "writes are blocked: {server} answers, but has stored nothing above record number {number} for {time}")
	WhyNotJoined      = worded("not-joined", "{server} has a link, but has not followed this master for {time}")
	WhyNoMajority     = worded("no-majority", "writes are blocked until a majority accepts a change of the in-sync set")
	WhyNoSpace        = worded("no-space", "{server} has no space for more records{usage}")
	WhyImageHangs     = worded("image-hangs", "writes are blocked: the image of {server} has taken nothing above record number {number} for {time}, and pending writes might fill it")
)

// Why a candidate does not lead yet.
var (
	WhyForeign  = worded("foreign", "it needs {server}, but {text}")
	WhyLostData = worded("lost-data", "this server needs {server}, which has lost data")
	WhyTail     = worded("tail", "this server waits for the records above number {number} from {server}")
	WhyTailLate = worded("tail-late", "this server waits for the records above number {number} from {server}, which has sent none for {time}")
	WhyLease    = worded("lease", "this server waits until the old master can serve no more reads")
	WhyVotes    = worded("votes", "{have} of {voters} votes answer, {need} are needed")
)

// Why a serving volume is degraded.
var (
	WhyWitnessDown  = worded("witness-down", "the witness {server} does not answer{because}")
	WhyAsyncDown    = worded("async-down", "the asynchronous copy {server} does not answer{because}")
	WhyAsyncResyncs = worded("async-resyncs", "the asynchronous copy {server} is being resynced, and cannot be promoted until that ends")
	WhyAsyncApart   = worded("async-apart", "the asynchronous copy {server} does not follow the master{because}")
	WhyOutOfSync    = worded("out-of-sync", "{servers} {are} not in sync{state}")
	WhyStopping     = worded("stopping", "it is stopping")
	WhyForgotten    = worded("forgotten", "the server was excluded with `blockrepl volume member exclude`, and returns when it has kept up for {time}")
	WhyUnsteady     = worded("unsteady", "the server has left the in-sync set again and again, and returns when it has kept up for {time}")
	WhyJournalAt    = worded("journal-at", "its journal has reached record number {number} of {of}")
	WhyImageAt      = worded("image-at", "its image has reached record number {number} of {of}")
	WhyShed         = worded("shed", "the records that the server lacks were deleted to free some space, so it will be resynced")
	WhySlowed       = worded("slowed", "writes are slowed down until the server has caught up")
	WhySlow         = worded("slow", "{server} is slow: each write waits {wait} for it, and {least} for the others")
)

// Conditions of a slave.
var (
	WhyBehind     = worded("behind", "this server has reached record number {number} of {of}")
	WhyNotYet     = worded("not-yet", "this server has reached record number {number}, and is not in sync yet")
	WhyAsyncAt    = worded("async-at", "this asynchronous copy has reached record number {number} of {of}")
	WhyNoLink     = worded("no-link", "no link to {server}{because}")
	WhyMayBlock   = worded("may-block", "writes may be blocked: ask the master, {server}")
	WhyMayLead    = worded("may-lead", "no link to {servers}, where the master may be")
	WhyNoMaster   = worded("no-master", "no server is the master")
	WhyNotLeading = worded("not-leading", "{server} answers, but is not the master{because}")
	WhySilent     = worded("silent", "{server} does not answer{because}")
	WhyNotTaken   = worded("not-taken", "{server} is the master, but this server has not joined it yet{because}")
	WhyTakeover   = worded("takeover", "a server in sync takes over by itself when a majority answers")
	WhyNoTakeover = worded("no-takeover", "this server does not take over by itself")
	WhyNotInSync  = worded("not-in-sync", "this server is not in sync")
	WhyInSyncLost = worded("in-sync-lost", "the servers that were in sync have lost their data")
	WhyNoWord     = worded("no-word", "this witness hears nothing from {server}, the last master it knew")
)

// Why a command is refused. Most kinds above are used for refusals too.
var (
	WhyQuoted        = worded("quoted", "{text}")
	WhyBlank         = worded("blank", "this server has never had the volume")
	WhyWitness       = worded("witness", "this server is a witness and holds no data; promote one of {servers}")
	WhyIsMaster      = worded("is-master", "{server} is the master; promote another server first")
	WhyPromoting     = worded("promoting", "another promotion is under way")
	WhyChanging      = worded("changing", "the in-sync set is just changing; try again")
	WhyHandsOver     = worded("hands-over", "the master is handing over to {server}; try again")
	WhyEnding        = worded("ending", "this server is ceasing to be the master, or has just ceased; look at the status, then try again")
	WhyNoMoreEpochs  = worded("no-history", "the master has restarted or changed {number} times since all servers were last in sync, and no more can be recorded; copy the volume to a new one")
	WhyNotApplied    = worded("not-applied", "this server's image can never hold record {number}; promote another server")
	WhyNotElected    = worded("not-elected", "this server did not become the master")
	WhyNoHandover    = worded("no-handover", "the master, {server}, answers but has not handed over{because}")
	WhyStopFirst     = worded("stop-first", "{server} leads, and has writes that this server lacks; to give those writes up, stop {server} first")
	WhyIfItLeads     = worded("if-it-leads", "if {server} still leads, stop it, or cut it off from the other servers and the clients; then type: blockrepl volume promote {volume} --old-master-dead")
	WhyNoSplit       = worded("no-split", "the volume has no split brain")
	WhyPartOfSide    = worded("part-of-side", "this server may lack writes of its own side; keep one of {servers}")
	WhySideContinued = worded("side-continued", "the other servers of this side may have continued without this server: start them, or add --accept-loss to give up what only they hold")
	WhyNeedsForce    = worded("needs-force", "add --no-majority only if no other server leads, and nobody promotes {server} or another server that is out of sync; else two masters continue, and the writes of one are lost")
	WhyNotMemberOf   = worded("no-member", "{server} is not one of the volume's servers ({others})")
	WhyIsOut         = worded("is-out", "{server} is out of sync already; in sync: {others}")
	WhyMembersMax    = worded("members-max", "a volume has at most {number} servers")
	WhyFewVoters     = worded("few-voters", "on_degraded = majority needs three servers that vote, and there would be {number}; add one first, which may be a witness, or choose another on_degraded")
	WhyOneCopy       = worded("one-copy", "only {server} holds all of the data then")
	WhyNeedsYes      = worded("needs-yes", "a failure of its disk would lose the data; add --yes to accept that")
	WhyOtherVolume   = worded("other-volume", "{server} holds another volume called {volume}; if nobody needs that, stop {server} and type there: blockrepl journal remove DATA {volume}")
	WhyLedAlone      = worded("led-alone", "{server} has led this volume by itself; if nobody needs what was written there, stop {server} and type there: blockrepl journal remove DATA {volume}")
	WhyMayCreate     = worded("may-create", "{server} may just be creating the volume; look at the status, then try again")
)

// Reasons for and against a promotion.
var (
	WhyLeads        = worded("leads", "this server is the master already")
	WhyStepsDown    = worded("steps-down", "the master, {server}, answers, and steps down for this server")
	WhyMasterSilent = worded("master-silent", "the master, {server}, does not answer")
	WhyWasMaster    = worded("was-master", "this server was the master")
	WhyVowed        = worded("vowed", "this server was stopped while {server} was the master; since then {server} may have served reads without asking this server")
	WhyInSync       = worded("in-sync", "in sync: {servers}")
	WhyParted       = worded("parted", "split brain: {servers} each continued without the other")
	WhyMayContinue  = worded("may-continue", "with on_degraded = continue, another server may have continued without this server")
	WhyMayTakeOver  = worded("may-take-over", "the others may have taken over by themselves")
)

// Remarks on a successful command.
var (
	WhyBarred    = worded("barred", "{servers} must not be promoted before {they are} in sync again")
	WhyUnchanged = worded("unchanged", "nothing changes")
	WhyIsInSync  = worded("is-in-sync", "{server} is in sync")
	WhyNotSlowed = worded("not-slowed", "writes are no longer slowed down for {server}")
	WhyIsNow     = worded("is-now", "{server} is {role}")
	WhyWouldBe   = worded("would-be", "{server} would be {role}")
	WhyAwaitsAll = worded("awaits-all", "writes wait for {server} once it has the data")

	WhyGetsMajority = worded("gets-majority", "with three voters, on_degraded becomes majority")
	WhyGetsSuspend  = worded("gets-suspend", "with fewer than three voters, on_degraded becomes suspend")
	WhyKeepsSuspend = worded("keeps-suspend", "on_degraded stays suspend, so the failure of any copy stops writes; to continue without it, type: blockrepl volume set {volume} on_degraded=majority")
)

// Because returns a Reason about the given servers.
func Because(why Why, servers ...record.ServerID) Reason { return Reason{Why: why, Servers: servers} }

// VotesOf returns a Reason that reports the votes for a roster.
func VotesOf(ro *roster.Roster, have, need int) Reason {
	return Reason{Why: WhyVotes, Votes: Votes{len(ro.Voters()), have, need}}
}

// NoSpace returns the Reason for a server that lacks space. The server needs d.Need+more free bytes. The Reason's Disk
// is left zero if d does not show the shortfall.
func NoSpace(id record.ServerID, d wire.Disk, more int64) Reason {
	if d.Need == 0 || d.Free >= d.Need+more {
		return Because(WhyNoSpace, id)
	}
	d.Need += more
	return Reason{Why: WhyNoSpace, Servers: one(id), Disk: d}
}

func one(id record.ServerID) []record.ServerID { return []record.ServerID{id} }
