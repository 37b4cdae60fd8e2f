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
	Role    roster.Role // the member's role that the reason is about; 0: none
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
	WhyFailed      Why = "failed"        // the journal or the image has failed; Text is the error
	WhySplit       Why = "split"         // split brain; Servers[0] is on the other side
	WhyKeptOff     Why = "kept-off"      // the clients named in Text are rejected, because they wrote on the side of Servers[0]
	WhyNotBelieved Why = "not-believed"  // this server is distrusted; Text is the evidence of data loss
	WhyOnlyInSync  Why = "only-in-sync"  // no other server is in sync
	WhyAllLost     Why = "all-lost-data" // every other server in sync lost data, too
	WhyEpochsFull  Why = "history-full"  // the epoch list is nearly full: Seq masterships since all servers were in sync
	WhyResyncing   Why = "resyncing"
	WhyRemoved     Why = "removed" // this server is no longer a member; Servers are the members
	WhyDiskHangs   Why = "disk-hangs"
)

// Why the volume has not been created.
const (
	WhyExists         Why = "exists"          // the volume already exists on Servers[0]
	WhyMayExist       Why = "may-exist"       // the volume may exist on Servers, which this server cannot ask
	WhyNotMember      Why = "not-member"      // the volume exists on Servers[0], but its members are only Servers[1:]
	WhyAwaitsMaster   Why = "awaits-master"   // the volume exists on Servers[0], but its master, Servers[1], is not linked
	WhyConfigs        Why = "configurations"  // the servers' configurations differ; Cause says how
	WhyMissing        Why = "missing"         // the creation waits until Servers are connected
	WhyCopyToCome     Why = "copy-to-come"    // Servers[0] has the volume, and the master will copy it here
	WhyHasContent     Why = "has-content"     // the images of Servers are not empty
	WhyPromisedOther  Why = "promised-other"  // this server gave its vote to Servers[0], which may create the volume
	WhyAwaitsCreation Why = "awaits-creation" // this server waits for Servers[0] to create the volume
)

// Why a master's writes are blocked.
const (
	WhyLacksRecord    Why = "lacks-record" // Servers[0] lacks record Seq, which no server can send
	WhyMending        Why = "mending"      // Servers[0] lacks record Seq, and the master is asking the other servers for it
	WhyHandoverTarget Why = "heir"         // Servers[0] may take over: this server is stopping
	WhyBecoming       Why = "becoming"     // this server is becoming the master
	WhyAwaits         Why = "awaits"       // the new master waits for Servers
	WhyAwaitsDisk     Why = "awaits-disk"  // the new master waits for its own disk
	WhyCutOff         Why = "cut-off"      // this server cannot reach Servers, and lacks a majority without them
	WhyWaitsFor       Why = "waits-for"    // writes wait for Servers[0], which is in state Peer; Cause says why
	WhyNoRoster       Why = "no-roster"    // Servers[0] has not accepted the newest roster for the duration For
	WhyNoProgress     Why = "no-progress"  // Servers[0] has acknowledged nothing above record Seq for the duration For
	WhyNotJoined      Why = "not-joined"   // Servers[0] is linked, but has not joined for the duration For
	WhyNoMajority     Why = "no-majority"  // no majority of the voters accepts the newest roster
	WhyNoSpace        Why = "no-space"     // Servers[0] lacks disk space; Disk has the figures, if they are known
	WhyImageHangs     Why = "image-hangs"  // the image of Servers[0] has been stuck at record Seq for the duration For
)

// Why a candidate does not lead yet.
const (
	WhyForeign  Why = "foreign"   // Servers[0] is needed, but holds a different volume; Cause has the details
	WhyLostData Why = "lost-data" // Servers[0] is needed, but has lost data
	WhyTail     Why = "tail"      // the candidate is fetching the records above Seq from Servers[0]
	WhyTailLate Why = "tail-late" // Servers[0] has sent none of its records above Seq for the duration For
	WhyLease    Why = "lease"     // the old master may still serve reads
	WhyVotes    Why = "votes"     // too few servers have voted; Reason.Votes has the counts
)

// Why a serving volume is degraded.
const (
	WhyWitnessDown Why = "witness-down" // the witness Servers[0] is down; Cause says why
	WhyAsyncDown   Why = "async-down"   // the asynchronous copy Servers[0] is down; Cause says why
	WhyOutOfSync   Why = "out-of-sync"  // Servers are out of sync; for a single server, Peer and Cause say more
	WhyStopping    Why = "stopping"     // Servers[0] is shutting down
	WhyForgotten   Why = "forgotten"    // the operator excluded Servers[0] while it responded; it must keep up for the duration For
	WhyUnsteady    Why = "unsteady"     // Servers[0] is flapping; it must keep up for the duration For
	WhyJournalAt   Why = "journal-at"   // the journal of Servers[0] is at record Seq, and must reach record Of
	WhyImageAt     Why = "image-at"     // the image of Servers[0] is at record Seq, and must reach record Of
	WhyShed        Why = "shed"         // records that Servers[0] lacks were deleted to free space
	WhySlowed      Why = "slowed"       // clients are throttled until Servers[0] has caught up
	WhySlow        Why = "slow"         // a write waits the duration For for Servers[0], but only Others for the other servers
)

// Conditions of a slave.
const (
	WhyBehind     Why = "behind"      // this slave is at record Seq, and must reach record Of
	WhyNotYet     Why = "not-yet"     // this slave is at record Seq, and is not in sync yet
	WhyAsyncAt    Why = "async-at"    // this asynchronous copy is at record Seq, and the master at record Of
	WhyNoLink     Why = "no-link"     // this server has no link to Servers[0]; Cause may say why
	WhyMayBlock   Why = "may-block"   // writes may be waiting for the unlinked server; the master, Servers[0], knows
	WhyMayLead    Why = "may-lead"    // one of the unreachable Servers may be the master
	WhyNoMaster   Why = "no-master"   // the volume has no master on any server
	WhyNotLeading Why = "not-leading" // Servers[0] answers, but is not the master; Cause may say why
	WhySilent     Why = "silent"      // Servers[0] is linked, but does not answer; Cause may say why
	WhyNotTaken   Why = "not-taken"   // Servers[0] is the master, but has not let this server join; Cause may say why
	WhyTakeover   Why = "takeover"    // a server will take over automatically once a majority responds
	WhyNoTakeover Why = "no-takeover" // the reasons after this one prevent an automatic takeover
	WhyNotInSync  Why = "not-in-sync" // this server is not in the in-sync set
	WhyInSyncLost Why = "in-sync-lost"
	WhyNoWord     Why = "no-word" // this witness receives nothing from Servers[0]
)

// Why a command is refused. Most kinds above are used for refusals too.
const (
	WhyQuoted        Why = "quoted"         // Text is an error, or a peer's message
	WhyBlank         Why = "blank"          // this server has never had the volume
	WhyWitness       Why = "witness"        // this server is a witness and holds no data; Servers hold the data
	WhyIsMaster      Why = "is-master"      // the command cannot apply to the master, Servers[0]
	WhyPromoting     Why = "promoting"      // another promotion is under way
	WhyChanging      Why = "changing"       // the in-sync set is changing right now
	WhyHandsOver     Why = "hands-over"     // the master is handing over to Servers[0]
	WhyEnding        Why = "ending"         // this server's mastership is ending, or has just ended
	WhyNoMoreEpochs  Why = "no-history"     // the epoch list holds Seq masterships, and is full
	WhyNotApplied    Why = "not-applied"    // this server can never apply record Seq to its image
	WhyNotElected    Why = "not-elected"    // this server was not elected; the next reason explains why
	WhyNoHandover    Why = "no-handover"    // the master, Servers[0], answers but has not handed over; Text may say why
	WhyStopFirst     Why = "stop-first"     // Servers[0] still leads and must be stopped first
	WhyIfItLeads     Why = "if-it-leads"    // if Servers[0] is still the master, it must be stopped or cut off first
	WhyNoSplit       Why = "no-split"       // there is no split brain here
	WhyPartOfSide    Why = "part-of-side"   // this server may lack writes of its side of the split brain; one of Servers has all
	WhySideContinued Why = "side-continued" // this side of the split brain may have continued without this server
	WhyNeedsForce    Why = "needs-force"    // excluding Servers[0] needs the operator's flag
	WhyNotMemberOf   Why = "no-member"      // Servers[0] is not among the members, Servers[1:]
	WhyIsOut         Why = "is-out"         // Servers[0] is not in the in-sync set, Servers[1:]
	WhyMembersMax    Why = "members-max"    // a volume has at most Seq members
	WhyFewVoters     Why = "few-voters"     // there would be only Seq voters, too few for the policy majority
	WhyOneCopy       Why = "one-copy"       // after the change, only Servers[0] would hold all of the data
	WhyNeedsYes      Why = "needs-yes"      // the operator must accept a single copy with --yes
	WhyOtherVolume   Why = "other-volume"   // Servers[0] has a different volume of this name
	WhyLedAlone      Why = "led-alone"      // Servers[0] was forced to lead in a newer epoch
	WhyMayCreate     Why = "may-create"     // Servers[0] may be creating the volume
)

// Reasons for and against a promotion.
const (
	WhyLeads        Why = "leads"         // this server is already the master
	WhyStepsDown    Why = "steps-down"    // the master, Servers[0], answers and will step down
	WhyMasterSilent Why = "master-silent" // the master, Servers[0], does not answer
	WhyWasMaster    Why = "was-master"    // this server was the last master
	WhyVowed        Why = "vowed"         // this server has promised the master, Servers[0], that it will not be promoted
	WhyInSync       Why = "in-sync"       // Servers are the in-sync set
	WhyParted       Why = "parted"        // split brain: each of the two Servers continued without the other
	WhyMayContinue  Why = "may-continue"  // under the policy continue, another server may have gone on without this one
	WhyMayTakeOver  Why = "may-take-over" // under the policy majority, the other servers may have taken over
)

// Remarks on a successful command.
const (
	WhyBarred    Why = "barred"     // Servers must not be promoted before they are in sync again
	WhyUnchanged Why = "unchanged"  // nothing changed; the next reason has the current state
	WhyIsInSync  Why = "is-in-sync" // Servers[0] is in sync
	WhyNotSlowed Why = "not-slowed" // clients are no longer throttled for Servers[0]
	WhyIsNow     Why = "is-now"     // Servers[0] now has Role
	WhyWouldBe   Why = "would-be"   // Servers[0] would have Role, but this was a dry run
	WhyAwaitsAll Why = "awaits-all" // writes wait for Servers[0] only once it has all data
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
