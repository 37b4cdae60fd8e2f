package health

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Reason is one fact that explains a volume's condition or a command's result. Package explain renders it.
// The comment on each kind names the fields it uses; the others are zero.
type Reason struct {
	Why     Why
	Servers []record.ServerID
	Seq, Of record.Seq
	For     time.Duration
	Others  time.Duration
	Disk    wire.Disk
	Peer    PeerState
	Votes   Votes
	Role    roster.Role // 0: none
	// Text is an error message or text from a peer.
	Text  string
	About []any   // arguments of the kinds in detail.go
	Cause *Reason // the fact that caused this one; nil: none is known
}

// Votes counts all voters, the reachable ones and the number needed.
type Votes struct{ Of, Have, Need int }

// Why is the kind of a Reason.
type Why string

// Why this server cannot take part.
const (
	WhyFailed      Why = "failed"        // Text
	WhySplit       Why = "split"         // Servers[0] is on the other side
	WhyKeptOff     Why = "kept-off"      // clients, by name in Text, which wrote on the side of Servers[0]
	WhyNotBelieved Why = "not-believed"  // Text: the evidence of data loss
	WhyOnlyInSync  Why = "only-in-sync"  // no other server is in sync
	WhyAllLost     Why = "all-lost-data" // every other server in sync lost data, too
	WhyEpochsFull  Why = "history-full"  // Seq masterships since all servers were last in sync
	WhyResyncing   Why = "resyncing"
	WhyRemoved     Why = "removed" // Servers are those of the volume
	WhyDiskHangs   Why = "disk-hangs"
)

// Why the volume has not been created.
const (
	WhyExists         Why = "exists"          // on Servers[0]
	WhyMayExist       Why = "may-exist"       // on Servers, to which there is no link
	WhyNotMember      Why = "not-member"      // it exists on Servers[0], with Servers[1:]
	WhyAwaitsMaster   Why = "awaits-master"   // it exists on Servers[0], and its master, Servers[1], has no link here
	WhyConfigs        Why = "configurations"  // Cause: how they differ
	WhyMissing        Why = "missing"         // Servers
	WhyCopyToCome     Why = "copy-to-come"    // from Servers[0], which has the volume
	WhyHasContent     Why = "has-content"     // the images of Servers
	WhyPromisedOther  Why = "promised-other"  // Servers[0] may create it
	WhyAwaitsCreation Why = "awaits-creation" // by Servers[0]
)

// Why a master's writes are blocked.
const (
	WhyLacksRecord    Why = "lacks-record" // Servers[0] lacks Seq, which nobody can send
	WhyMending        Why = "mending"      // likewise, and the others are asked for it
	WhyHandoverTarget Why = "heir"         // Servers[0] may take over: this server is stopping
	WhyBecoming       Why = "becoming"     // this server is becoming the master
	WhyAwaits         Why = "awaits"       // the new master waits for Servers
	WhyAwaitsDisk     Why = "awaits-disk"  // the new master waits for its own disk
	WhyCutOff         Why = "cut-off"      // from Servers
	WhyWaitsFor       Why = "waits-for"    // Servers[0], which is Peer; Text
	WhyNoRoster       Why = "no-roster"    // Servers[0] has not accepted the newest roster, For
	WhyNoProgress     Why = "no-progress"  // Servers[0] acknowledged nothing above Seq, For
	WhyNotJoined      Why = "not-joined"   // Servers[0] is linked and has not joined, For
	WhyNoMajority     Why = "no-majority"  // accepts the newest roster
	WhyNoSpace        Why = "no-space"     // on Servers[0]; Disk, where it is known
	WhyImageHangs     Why = "image-hangs"  // that of Servers[0], at Seq, For
)

// Why a candidate does not lead yet.
const (
	WhyForeign  Why = "foreign"   // Servers[0] is another volume's; Text
	WhyLostData Why = "lost-data" // Servers[0]
	WhyTail     Why = "tail"      // the records above Seq of Servers[0]
	WhyTailLate Why = "tail-late" // likewise; it has sent none For
	WhyLease    Why = "lease"     // the old master may still serve reads
	WhyVotes    Why = "votes"     // Votes
)

// Why a serving volume is degraded.
const (
	WhyWitnessDown Why = "witness-down" // Servers[0]; Peer, Text
	WhyAsyncDown   Why = "async-down"   // likewise
	WhyOutOfSync   Why = "out-of-sync"  // Servers; Peer and Text of a single one
	WhyStopping    Why = "stopping"     // Servers[0]
	WhyForgotten   Why = "forgotten"    // Servers[0] was excluded while responsive; it must keep up For
	WhyUnsteady    Why = "unsteady"     // Servers[0] is flapping; it must keep up For
	WhyJournalAt   Why = "journal-at"   // Seq of Of, that of Servers[0]
	WhyImageAt     Why = "image-at"     // likewise
	WhyShed        Why = "shed"         // records that Servers[0] lacks were given up
	WhySlowed      Why = "slowed"       // clients are throttled for Servers[0]
	WhySlow        Why = "slow"         // Servers[0]: each write waits For for it, and Others for the other servers
)

// Conditions of a slave.
const (
	WhyBehind     Why = "behind"      // at Seq of Of
	WhyNotYet     Why = "not-yet"     // in sync, at Seq
	WhyAsyncAt    Why = "async-at"    // likewise, an asynchronous copy
	WhyNoLink     Why = "no-link"     // to Servers[0]; Text
	WhyMayBlock   Why = "may-block"   // writes may wait for that; the master, Servers[0], knows
	WhyMayLead    Why = "may-lead"    // one of Servers, to which there is no link
	WhyNoMaster   Why = "no-master"   // anywhere
	WhyNotLeading Why = "not-leading" // Servers[0] answers; Text
	WhySilent     Why = "silent"      // Servers[0] has a link and does not answer; Text
	WhyNotTaken   Why = "not-taken"   // Servers[0] leads but has not joined this server; Cause
	WhyTakeover   Why = "takeover"    // automatic, once a majority responds
	WhyNoTakeover Why = "no-takeover" // the following reasons prevent an automatic one
	WhyNotInSync  Why = "not-in-sync" // this server
	WhyInSyncLost Why = "in-sync-lost"
	WhyNoWord     Why = "no-word" // this witness receives nothing from Servers[0]
)

// Why a command is refused. Most kinds above are used for refusals too.
const (
	WhyQuoted        Why = "quoted"         // Text: an error, or a peer's message
	WhyBlank         Why = "blank"          // this server has never had the volume
	WhyWitness       Why = "witness"        // this server holds no data; Servers do
	WhyIsMaster      Why = "is-master"      // the command cannot apply to the master, Servers[0]
	WhyPromoting     Why = "promoting"      // another promotion is under way
	WhyChanging      Why = "changing"       // the in-sync set
	WhyHandsOver     Why = "hands-over"     // the master, to Servers[0]
	WhyEnding        Why = "ending"         // this server's mastership, or it has ended
	WhyNoMoreEpochs  Why = "no-history"     // Seq masterships are recorded, and no more can be
	WhyNotApplied    Why = "not-applied"    // this server's image can never hold Seq
	WhyNotElected    Why = "not-elected"    // the next reason explains why
	WhyNoHandover    Why = "no-handover"    // the master, Servers[0], answers and has not handed over; Text
	WhyStopFirst     Why = "stop-first"     // Servers[0] still leads and must be stopped first
	WhyIfItLeads     Why = "if-it-leads"    // Servers[0] must be cut off first
	WhyNoSplit       Why = "no-split"       // there is no split brain here
	WhyPartOfSide    Why = "part-of-side"   // this server may lack writes of its side; one of Servers has all
	WhySideContinued Why = "side-continued" // without this server, perhaps
	WhyNeedsForce    Why = "needs-force"    // to exclude Servers[0]
	WhyNotMemberOf   Why = "no-member"      // Servers[0] is not among the members, Servers[1:]
	WhyIsOut         Why = "is-out"         // Servers[0] is not in the in-sync set, Servers[1:]
	WhyMembersMax    Why = "members-max"    // Seq
	WhyFewVoters     Why = "few-voters"     // Seq, for the policy majority
	WhyOneCopy       Why = "one-copy"       // only Servers[0] holds all of the data then
	WhyNeedsYes      Why = "needs-yes"      // the operator must confirm that
	WhyOtherVolume   Why = "other-volume"   // Servers[0] has one of this name
	WhyLedAlone      Why = "led-alone"      // Servers[0] was forced to lead in a newer epoch
	WhyMayCreate     Why = "may-create"     // Servers[0] may be creating the volume
)

// Reasons for and against a promotion.
const (
	WhyLeads        Why = "leads"         // this server, already
	WhyStepsDown    Why = "steps-down"    // the master, Servers[0], which answers
	WhyMasterSilent Why = "master-silent" // Servers[0]
	WhyWasMaster    Why = "was-master"    // this server, last
	WhyVowed        Why = "vowed"         // this server, to Servers[0], that it will not be promoted
	WhyInSync       Why = "in-sync"       // Servers are
	WhyParted       Why = "parted"        // Servers each continued without the other
	WhyMayContinue  Why = "may-continue"  // another server may have, by the policy continue
	WhyMayTakeOver  Why = "may-take-over" // likewise, by the policy majority
)

// Remarks on a successful command.
const (
	WhyBarred    Why = "barred"     // Servers must not be promoted before they are in sync again
	WhyUnchanged Why = "unchanged"  // nothing changed; the next reason has the current state
	WhyIsInSync  Why = "is-in-sync" // Servers[0]
	WhyNotSlowed Why = "not-slowed" // clients are no longer throttled for Servers[0]
	WhyIsNow     Why = "is-now"     // Servers[0] has Role
	WhyWouldBe   Why = "would-be"   // likewise, if it were done
	WhyAwaitsAll Why = "awaits-all" // writes wait for Servers[0] only once it has all data
)

// Because returns a Reason about the given servers.
func Because(why Why, servers ...record.ServerID) Reason { return Reason{Why: why, Servers: servers} }

// VotesOf returns a Reason that reports the votes for a roster.
func VotesOf(ro *roster.Roster, have, need int) Reason {
	return Reason{Why: WhyVotes, Votes: Votes{len(ro.Voters()), have, need}}
}

// NoSpace returns the Reason for a server that needs more bytes beyond d.Need. Disk is left zero if d does not
// show the shortfall.
func NoSpace(id record.ServerID, d wire.Disk, more int64) Reason {
	if d.Need == 0 || d.Free >= d.Need+more {
		return Because(WhyNoSpace, id)
	}
	d.Need += more
	return Reason{Why: WhyNoSpace, Servers: one(id), Disk: d}
}

func one(id record.ServerID) []record.ServerID { return []record.ServerID{id} }
