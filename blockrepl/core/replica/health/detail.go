package health

import (
	"fmt"
	"strings"
)

// These reasons describe events between servers, or between a server and its clients, mostly for the log. The
// comment on each lists the contents of About, in order.

// The state of a link, or why it closed.
const (
	WhyNoLinkYet     Why = "no-link-yet"
	WhyNewerLink     Why = "newer-link"
	WhyLinkClosed    Why = "link-closed"
	WhyStops         Why = "stops"          // the peer's text
	WhyNoAnswer      Why = "no-answer"      // duration
	WhyMasterQuiet   Why = "master-quiet"   // duration
	WhyOtherName     Why = "other-name"     // its name for the volume
	WhyOtherUUID     Why = "other-uuid"     // its and ours
	WhyManyEpochs    Why = "many-epochs"    // how many it claims
	WhyBothContinued Why = "both-continued" // the epochs there and here
)

// Why a mastership or a candidacy ended.
const (
	WhyKnowsEpoch   Why = "knows-epoch"  // server, epoch
	WhyTakesEpoch   Why = "takes-epoch"  // server, epoch
	WhyLeadsEpoch   Why = "leads-epoch"  // server, epoch
	WhyHasPromised  Why = "has-promised" // epoch
	WhyOwnPromise   Why = "own-promise"
	WhyNewEpoch     Why = "new-epoch"
	WhyNoPromises   Why = "no-promises"
	WhyEpochsEnd    Why = "history-ends"
	WhyDataLost     Why = "data-lost"
	WhyCreationLate Why = "creation-late"
	WhyNoTail       Why = "no-tail"
	WhyDiskSlow     Why = "disk-slow" // duration
	WhySays         Why = "says"      // server, the peer's text
	WhyRefuses      Why = "refuses"   // server, the peer's text
	WhyOutBy        Why = "out-by"    // number, epoch, servers
)

// Why a promise is refused, or a handover.
const (
	WhyNoPromise     Why = "no-promise"      // the peer's text
	WhyNotItsEpoch   Why = "not-its-epoch"   // epoch, server
	WhyIsPromised    Why = "is-promised"     // epoch
	WhyImageNotBlank Why = "image-not-blank" // the reason as text
	WhyExistsIn      Why = "exists-in"       // server, epoch
	WhyOtherHere     Why = "other-here"      // server, volumes
	WhyServersDiffer Why = "servers-differ"  // member list and server, twice
	WhySizesDiffer   Why = "sizes-differ"    // size and server, twice
	WhyResolveFirst  Why = "resolve-first"
	WhyNotMaster     Why = "not-master"    // server, epoch
	WhyNotServing    Why = "not-serving"   // epoch
	WhyHandsOverTo   Why = "hands-over-to" // server
	WhyNotSynced     Why = "not-synced"    // server, servers
)

// Why a server does not follow, or only by a resync.
const (
	WhyDoesNotJoin   Why = "does-not-join" // the peer's text
	WhyCopying       Why = "copying"
	WhyBeingCopied   Why = "being-copied"
	WhyResyncWaits   Why = "resync-waits"
	WhyResyncLater   Why = "resync-later" // Cause
	WhySpared        Why = "spared"
	WhyIsBlank       Why = "is-blank"
	WhyOtherSize     Why = "other-size"   // the size of the volume, and of the configuration
	WhyNotKept       Why = "not-kept"     // number
	WhyUnreadable    Why = "unreadable"   // number, server
	WhyBeginsAbove   Why = "begins-above" // numbers
	WhyOtherSum      Why = "other-sum"    // number, sums
	WhyAnotherSum    Why = "another-sum"  // number
	WhyDamagedHere   Why = "damaged-here" // number
	WhyReplaced      Why = "replaced"     // its incarnations
	WhyStoresNothing Why = "stores-nothing"
	WhyGivenUp       Why = "given-up"
	WhyImageAhead    Why = "image-ahead" // numbers
	WhyEndsAt        Why = "ends-at"     // numbers
	WhyJournalMoved  Why = "journal-moved"
	WhyBadState      Why = "bad-state"
	WhyNotAmong      Why = "not-among" // two servers, the members
	WhyWasWitness    Why = "was-witness"
	WhyInitRunning   Why = "init-running"
)

// Protocol violations, which close the link.
const (
	WhyCommitAbove  Why = "commit-above"  // numbers
	WhyJoinAbove    Why = "join-above"    // epoch, numbers
	WhyJoinedAbove  Why = "joined-above"  // numbers
	WhyAcksAbove    Why = "acks-above"    // numbers
	WhyAsksFor      Why = "asks-for"      // numbers
	WhyForwardOrder Why = "forward-order" // indices
	WhyManyForwards Why = "many-forwards"
	WhyForwardOf    Why = "forward-of"    // server
	WhyRecordVolume Why = "record-volume" // number, volumes
	WhyRecordEpoch  Why = "record-epoch"  // number, epochs
	WhyRecordPrev   Why = "record-prev"   // number, epoch, sum, position
)

// Why a client is disconnected or refused.
const (
	WhyNewerClient   Why = "newer-client"
	WhyWroteThere    Why = "wrote-there" // server on the other side of a split brain
	WhyRemovedHere   Why = "removed-here"
	WhyJournalAnew   Why = "journal-anew"
	WhyGoesBack      Why = "goes-back"
	WhyNoChange      Why = "no-change"      // kind of record
	WhyOldGeneration Why = "old-generation" // generation
	WhyExtent        Why = "extent"         // extent, size
	WhyOldToken      Why = "old-token"      // tokens
	WhyHolder        Why = "holder"         // identity, server
	WhyShrinks       Why = "shrinks"        // size
)

// Why a command's record is refused.
const (
	WhyNotNow          Why = "not-now"           // Cause
	WhyUnconfirmed     Why = "unconfirmed"       // Cause
	WhyNoMasterAnswers Why = "no-master-answers" // server
	WhyNoLease         Why = "no-lease"          // server
	WhyFrozen          Why = "frozen"
	WhyStandby         Why = "standby"
	WhyStandbyMoves    Why = "standby-moves"
	WhyManyCommands    Why = "many-commands" // their number
	WhyOtherMaster     Why = "other-master"
	WhyOtherCommand    Why = "other-command"
	WhyAttachedSince   Why = "attached-since" // identity
	WhyRecordLost      Why = "record-lost"
)

// Why a server is distrusted.
const (
	WhyHighWater      Why = "marks"
	WhyDirReplaced    Why = "dir-replaced"    // its incarnations, number
	WhyOldCopy        Why = "old-copy"        // epochs
	WhyLostRecords    Why = "lost-records"    // numbers
	WhyRemembered     Why = "remembered"      // server, epochs
	WhyAcknowledged   Why = "acknowledged"    // server, number, epoch, number
	WhyOldRoster      Why = "old-roster"      // numbers, epoch
	WhyAcceptedLater  Why = "accepted-later"  // server, number, epoch, number
	WhyLedLater       Why = "led-later"       // server, epochs
	WhyNeverPromised  Why = "never-promised"  // server, epoch
	WhyCommittedThere Why = "committed-there" // number, server, number
	WhyHeldMore       Why = "held-more"       // numbers, epoch
	WhyImageHolds     Why = "image-holds"     // numbers
	WhyBeginsAfter    Why = "begins-after"    // epoch, numbers
	WhyInitWrites     Why = "init-writes"     // init is writing the image, or was interrupted
	WhyInitCreates    Why = "init-creates"
	WhyImageLacks     Why = "image-lacks" // number
)

// Fact returns a Reason with the given About values.
func Fact(why Why, about ...any) Reason { return Reason{Why: why, About: about} }

// Quote wraps the text of an error or of a peer's message. It returns the zero Reason for "".
func Quote(text string) Reason {
	if text == "" {
		return Reason{}
	}
	return Reason{Why: WhyQuoted, Text: text}
}

// String formats the reason for traces. Package explain formats it for the operator.
func (r Reason) String() string {
	words := []string{string(r.Why)}
	for _, a := range r.About {
		words = append(words, fmt.Sprint(a))
	}
	if r.Text != "" {
		words = append(words, r.Text)
	}
	if r.Cause != nil && r.Cause.Why != "" {
		words = append(words, "("+r.Cause.String()+")")
	}
	return strings.Join(words, " ")
}

// Sum is a record's header sum.
type Sum uint64

func (s Sum) String() string { return fmt.Sprintf("%016x", uint64(s)) }

// Name is a name chosen by an operator or client. It prints quoted.
type Name string

func (n Name) String() string { return fmt.Sprintf("%q", string(n)) }
