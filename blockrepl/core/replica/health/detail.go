package health

import (
	"fmt"
	"strings"
)

// These reasons describe events between servers, or between a server and its clients, mostly for the log. The comment
// on each names the values in Reason.About, in order. "Number" means a record's sequence number.

// The state of a link, or why it closed.
const (
	WhyNoLinkYet     Why = "no-link-yet"
	WhyNewerLink     Why = "newer-link"
	WhyLinkClosed    Why = "link-closed"
	WhyStops         Why = "stops"          // the peer is stopping. About: the peer's explanation
	WhyNoAnswer      Why = "no-answer"      // About: how long the peer has not answered
	WhyMasterQuiet   Why = "master-quiet"   // About: how long the master has been silent
	WhyOtherName     Why = "other-name"     // About: the peer's name for the volume, which differs from ours
	WhyOtherUUID     Why = "other-uuid"     // the peer has another volume of this name. About: its uuid, ours
	WhyManyEpochs    Why = "many-epochs"    // the peer's epoch list is too long. About: its length
	WhyBothContinued Why = "both-continued" // split brain. About: the peer's epoch, this server's epoch
)

// Why a mastership or a candidacy ended.
const (
	WhyKnowsEpoch   Why = "knows-epoch"  // About: a peer, the newer epoch that it knows
	WhyTakesEpoch   Why = "takes-epoch"  // About: a peer that is taking over, its epoch
	WhyLeadsEpoch   Why = "leads-epoch"  // About: a peer that is the master, its epoch
	WhyHasPromised  Why = "has-promised" // About: the other epoch that the peer has promised
	WhyOwnPromise   Why = "own-promise"
	WhyNewEpoch     Why = "new-epoch"
	WhyNoPromises   Why = "no-promises"
	WhyEpochsEnd    Why = "history-ends"
	WhyDataLost     Why = "data-lost"
	WhyCreationLate Why = "creation-late"
	WhyNoTail       Why = "no-tail"
	WhyDiskSlow     Why = "disk-slow" // About: how long the journal's fsync has been pending
	WhySays         Why = "says"      // quotes a peer. About: the peer, its text
	WhyRefuses      Why = "refuses"   // About: the peer that refuses, its explanation
	WhyOutBy        Why = "out-by"    // this server was excluded. About: roster number, epoch, in-sync servers
)

// Why a server refuses a promise (its vote) or a handover.
const (
	WhyNoPromise     Why = "no-promise"      // the peer refuses its vote. About: its explanation
	WhyNotItsEpoch   Why = "not-its-epoch"   // About: an epoch, the peer that used it although it is another server's
	WhyIsPromised    Why = "is-promised"     // About: the newer epoch that this server has promised
	WhyImageNotBlank Why = "image-not-blank" // the image has content. About: the evidence, as text
	WhyExistsIn      Why = "exists-in"       // About: a server on which the volume exists, its epoch
	WhyOtherHere     Why = "other-here"      // About: a server with another volume of this name, both uuids
	WhyServersDiffer Why = "servers-differ"  // the configurations differ. About: member list and server, twice
	WhySizesDiffer   Why = "sizes-differ"    // the configured sizes differ. About: size and server, twice
	WhyResolveFirst  Why = "resolve-first"
	WhyNotMaster     Why = "not-master"    // About: the server that is not the master, the request's epoch
	WhyNotServing    Why = "not-serving"   // the master does not serve yet. About: the request's epoch
	WhyHandsOverTo   Why = "hands-over-to" // About: the server to which the master already hands over
	WhyNotSynced     Why = "not-synced"    // About: a server that is not in sync, the servers that are
)

// Why a server does not follow the master, or can follow only after a resync.
const (
	WhyDoesNotJoin   Why = "does-not-join" // the peer refuses to join. About: its explanation
	WhyCopying       Why = "copying"
	WhyBeingCopied   Why = "being-copied"
	WhyResyncWaits   Why = "resync-waits"
	WhyResyncLater   Why = "resync-later" // the resync waits until the master serves; Reason.Cause says why one is due
	WhySpared        Why = "spared"
	WhyIsBlank       Why = "is-blank"
	WhyOtherSize     Why = "other-size"   // About: the volume's size, the different size in the configuration
	WhyNotKept       Why = "not-kept"     // About: the first needed record, which the journal no longer keeps
	WhyUnreadable    Why = "unreadable"   // About: an unreadable record's number, the server whose journal has it
	WhyBeginsAbove   Why = "begins-above" // About: the first number in the peer's journal, the last common one
	WhyOtherSum      Why = "other-sum"    // a record differs between two servers. About: its number, both checksums
	WhyAnotherSum    Why = "another-sum"  // a record differs between two servers. About: its number
	WhyDamagedHere   Why = "damaged-here" // About: the number of a damaged record that the image still needs
	WhyReplaced      Why = "replaced"     // the peer's data directory was replaced. About: its new and old incarnation
	WhyStoresNothing Why = "stores-nothing"
	WhyGivenUp       Why = "given-up"
	WhyImageAhead    Why = "image-ahead" // About: the highest number that the image may hold, the last common one
	WhyEndsAt        Why = "ends-at"     // About: the number at which the journal ends, the expected number
	WhyJournalMoved  Why = "journal-moved"
	WhyBadState      Why = "bad-state"
	WhyNotAmong      Why = "not-among" // About: two servers that must both be members, the actual members
	WhyWasWitness    Why = "was-witness"
	WhyInitRunning   Why = "init-running"
)

// Protocol violations, which close the link.
const (
	WhyCommitAbove  Why = "commit-above"  // About: the peer's commit number, its lower last number
	WhyJoinAbove    Why = "join-above"    // About: the epoch, the number to join at, the sender's lower last number
	WhyJoinedAbove  Why = "joined-above"  // About: the number at which the peer joined, our lower last number
	WhyAcksAbove    Why = "acks-above"    // About: the number that the peer acknowledges, our lower last number
	WhyAsksFor      Why = "asks-for"      // About: first and last number of the requested range, then of the kept range
	WhyForwardOrder Why = "forward-order" // About: the index of a forwarded write, the previous index
	WhyManyForwards Why = "many-forwards"
	WhyForwardOf    Why = "forward-of"    // the peer forwarded another server's write. About: that server
	WhyRecordVolume Why = "record-volume" // About: a record's number, its volume, our volume
	WhyRecordEpoch  Why = "record-epoch"  // About: a record's number, its epoch, the epoch that we follow
	WhyRecordPrev   Why = "record-prev"   // About: a record's number, epoch and predecessor's checksum; our last position
)

// Why a client is disconnected or refused.
const (
	WhyNewerClient   Why = "newer-client"
	WhyWroteThere    Why = "wrote-there" // the client wrote on the other side of a split brain. About: a server there
	WhyRemovedHere   Why = "removed-here"
	WhyJournalAnew   Why = "journal-anew"
	WhyGoesBack      Why = "goes-back"
	WhyNoChange      Why = "no-change"      // About: a kind of record that clients may not send
	WhyOldGeneration Why = "old-generation" // the client has attached again. About: the outdated generation
	WhyExtent        Why = "extent"         // About: an extent outside the volume, the volume's size
	WhyClientBarred  Why = "client-barred"  // About: the client
	WhyOldToken      Why = "old-token"      // About: the client's outdated token, the newest token
	WhyHolder        Why = "holder"         // About: the client that holds the volume, the server that it uses
	WhyShrinks       Why = "shrinks"        // a resize would shrink the volume. About: the current size
)

// Why a command's record is refused.
const (
	WhyNotNow          Why = "not-now"           // the volume accepts no changes now; Reason.Cause says why
	WhyUnconfirmed     Why = "unconfirmed"       // the volume's current state is unconfirmed; Reason.Cause says why
	WhyNoMasterAnswers Why = "no-master-answers" // About: the server that reaches no master
	WhyNoLease         Why = "no-lease"          // About: the master that the other servers have not confirmed
	WhyFrozen          Why = "frozen"
	WhyStandby         Why = "standby"
	WhyStandbyMoves    Why = "standby-moves"
	WhyManyCommands    Why = "many-commands" // About: how many commands are under way
	WhyOtherMaster     Why = "other-master"
	WhyOtherCommand    Why = "other-command"
	WhyAttachedSince   Why = "attached-since" // About: the client that attached after the command's checks
	WhyRecordLost      Why = "record-lost"
)

// Why a server is distrusted, that is, suspected of having lost data.
const (
	WhyHighWater      Why = "marks"
	WhyDirReplaced    Why = "dir-replaced"    // About: the new and the remembered incarnation, the remembered number
	WhyOldCopy        Why = "old-copy"        // the data directory is an old copy. About: its epoch, the remembered epoch
	WhyLostRecords    Why = "lost-records"    // About: the journal's last number, the higher number acknowledged earlier
	WhyRemembered     Why = "remembered"      // About: a peer, the epoch in which it saw this server, our older epoch
	WhyAcknowledged   Why = "acknowledged"    // About: a peer, the number and epoch that we acknowledged, our last number
	WhyOldRoster      Why = "old-roster"      // About: the roster's number, the higher remembered one, their epoch
	WhyAcceptedLater  Why = "accepted-later"  // About: a peer, roster number and epoch that we accepted, our roster number
	WhyLedLater       Why = "led-later"       // About: a peer, an epoch that it saw this server lead, our older epoch
	WhyNeverPromised  Why = "never-promised"  // About: a peer, an epoch that lists us in sync but that we never promised
	WhyCommittedThere Why = "committed-there" // About: a committed number, the peer that reports it, our last number
	WhyHeldMore       Why = "held-more"       // About: the journal's last number, the number it once held, the epoch
	WhyImageHolds     Why = "image-holds"     // About: the number that the image holds, the journal's lower last number
	WhyBeginsAfter    Why = "begins-after"    // About: our own epoch, its first number, the journal's lower last number
	WhyInitWrites     Why = "init-writes"     // `volume init` is writing the initial content, or was interrupted
	WhyInitCreates    Why = "init-creates"
	WhyImageLacks     Why = "image-lacks" // About: the number of a damaged record that no other server has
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

// Sum is the checksum of a record's header. It prints in hexadecimal.
type Sum uint64

func (s Sum) String() string { return fmt.Sprintf("%016x", uint64(s)) }

// Name is a name chosen by an operator or client. It prints quoted.
type Name string

func (n Name) String() string { return fmt.Sprintf("%q", string(n)) }
