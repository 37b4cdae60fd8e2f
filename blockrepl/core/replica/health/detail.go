package health

import (
	"fmt"
	"strings"
)

// These reasons describe events between servers, or between a server and its clients, mostly for the log. A comment
// names the values in Reason.About if the sentence omits some. "Number" means a record's sequence number.

// The state of a link, or why it closed.
var (
	WhyNoLinkYet   = worded("no-link-yet", "no link yet")
	WhyNewerLink   = worded("newer-link", "a newer link")
	WhyLinkClosed  = worded("link-closed", "link closed")
	WhyStops       = worded("stops", "stopping: {0}")
	WhyNoAnswer    = worded("no-answer", "no answer for {0}")
	WhyMasterQuiet = worded("master-quiet", "the master has been silent for {0}")
	WhyOtherName   = worded("other-name", "it calls the volume {0}")
	// About: its uuid, ours.
	WhyOtherUUID     = worded("other-uuid", "that server holds another volume of this name")
	WhyManyEpochs    = worded("many-epochs", "it claims to know {0} masters")
	WhyBothContinued = worded("both-continued", "split brain: the masters of epoch (term) {0} there and epoch {1} here both continued")
)

// Why a mastership or a candidacy ended.
var (
	// About: a peer, the newer epoch that it knows.
	WhyKnowsEpoch = worded("knows-epoch", "server {0} knows a newer master")
	// About: a peer that is taking over, its epoch.
	WhyTakesEpoch = worded("takes-epoch", "server {0} is taking over")
	// About: a peer that is the master, its epoch.
	WhyLeadsEpoch = worded("leads-epoch", "server {0} leads")
	// About: the other epoch that the peer has promised.
	WhyHasPromised  = worded("has-promised", "the server has promised to follow another server")
	WhyOwnPromise   = worded("own-promise", "the server took too long to store its own vote")
	WhyNewEpoch     = worded("new-epoch", "the master is just changing; try again")
	WhyNoPromises   = worded("no-promises", "no promises in time")
	WhyEpochsEnd    = worded("history-ends", "another server may be taking over, and this server's history of masters is full")
	WhyDataLost     = worded("data-lost", "it has lost data")
	WhyCreationLate = worded("creation-late", "the creation took too long")
	WhyNoTail       = worded("no-tail", "records that another server holds did not come in time")
	WhyDiskSlow     = worded("disk-slow", "the server's journal has not finished an fsync for {0}; another server can take over")
	WhySays         = worded("says", "server {0}: {1}")
	WhyRefuses      = worded("refuses", "server {0} refuses: {1}")
	// About: roster number, epoch, in-sync servers.
	WhyOutBy = worded("out-by", "the servers in sync are now {2}")
)

// Why a server refuses a promise (its vote) or a handover.
var (
	WhyNoPromise = worded("no-promise", "it refuses its vote: {0}")
	// About: an epoch, the peer that used it although it is another server's.
	WhyNotItsEpoch = worded("not-its-epoch", "it takes itself for {1}")
	// About: the newer epoch that this server has promised.
	WhyIsPromised    = worded("is-promised", "the server has promised to follow another server already")
	WhyImageNotBlank = worded("image-not-blank", "its image has content: {0}")
	// About: a server on which the volume exists, its epoch.
	WhyExistsIn = worded("exists-in", "the volume exists on {0}")
	// About: a server with another volume of this name, both uuids.
	WhyOtherHere     = worded("other-here", "{0} has another volume of this name")
	WhyServersDiffer = worded("servers-differ", "the volume's servers, beginning with the one that creates it, are {0} on {1} and {2} on {3}")
	WhySizesDiffer   = worded("sizes-differ", "the volume has {0} bytes on {1} and {2} on {3}")
	WhyResolveFirst  = worded("resolve-first", "split brain: resolve it first")
	// About: the server that is not the master, the request's epoch.
	WhyNotMaster = worded("not-master", "{0} is not the master")
	// About: the request's epoch.
	WhyNotServing  = worded("not-serving", "the master has not begun to serve")
	WhyHandsOverTo = worded("hands-over-to", "it hands over to {0} already")
	WhyNotSynced   = worded("not-synced", "{0} is not in the in-sync set ({1})")
)

// Why a server does not follow the master, or can follow only after a resync.
var (
	WhyDoesNotJoin = worded("does-not-join", "it does not join: {0}")
	WhyCopying     = worded("copying", "the server's image is still being copied")
	WhyBeingCopied = worded("being-copied", "its image is being copied")
	WhyResyncWaits = worded("resync-waits", "the server's resync continues when the master serves")
	WhyResyncLater = worded("resync-later", "{text}; resync begins when the master serves")
	WhySpared      = worded("spared", "resync begins when the snapshots that only that server has are fetched")
	WhyIsBlank     = worded("is-blank", "it is blank")
	WhyOtherSize   = worded("other-size", "the volume has {0} bytes, and its configuration says {1}; make that equal and restart it")
	WhyNotKept     = worded("not-kept", "records from {0} are no longer kept")
	WhyUnreadable  = worded("unreadable", "record {0} cannot be read in the journal of {1}, and no other server has it")
	WhyBeginsAbove = worded("begins-above", "the server's journal begins at record {0}, above the last common number {1}")
	// About: its number, both checksums.
	WhyOtherSum    = worded("other-sum", "its record {0} differs from ours")
	WhyAnotherSum  = worded("another-sum", "its record {0} differs")
	WhyDamagedHere = worded("damaged-here", "record {0}, which this server's image lacks, is damaged in its journal")
	// About: its new and old incarnation.
	WhyReplaced      = worded("replaced", "its data directory was replaced")
	WhyStoresNothing = worded("stores-nothing", "it answers, but stores nothing")
	WhyGivenUp       = worded("given-up", "records that the server lacks were given up for lack of space")
	WhyImageAhead    = worded("image-ahead", "the server's image may hold records up to {0}, the last common one is {1}")
	WhyEndsAt        = worded("ends-at", "the server's journal ends at {0}, not at {1}")
	WhyJournalMoved  = worded("journal-moved", "the server's journal changed meanwhile; the server is asked again")
	WhyBadState      = worded("bad-state", "the state that the server reports is inconsistent")
	WhyNotAmong      = worded("not-among", "{0} and {1} must be among the members, which are {2}")
	WhyWasWitness    = worded("was-witness", "the server was a witness, and opens its image first")
	WhyInitRunning   = worded("init-running", "`blockrepl volume init` is preparing the server's image")
)

// Protocol violations, which close the link.
var (
	WhyCommitAbove  = worded("commit-above", "the peer reports record number {0} as committed, but {1} as its last number")
	WhyJoinAbove    = worded("join-above", "the peer joins epoch (a master's term) {0} at record number {1}, but reports {2} as its last")
	WhyJoinedAbove  = worded("joined-above", "the peer joined at record number {0}, above this server's last, {1}")
	WhyAcksAbove    = worded("acks-above", "the peer acknowledges record number {0}; the last is {1}")
	WhyAsksFor      = worded("asks-for", "the peer requests records {0}..{1}, but the journal keeps only {2}..{3}")
	WhyForwardOrder = worded("forward-order", "forwarded write {0} arrived out of order, after {1}")
	WhyManyForwards = worded("many-forwards", "too many forwarded writes are waiting for the master to accept them")
	WhyForwardOf    = worded("forward-of", "it forwards a change of {0}")
	WhyRecordVolume = worded("record-volume", "record {0} is of volume {1}; this server's volume is {2}")
	WhyRecordEpoch  = worded("record-epoch", "record {0} is of epoch (a master's term) {1}, but this server follows epoch {2}")
	WhyRecordPrev   = worded("record-prev", "record {0} of epoch {1} follows {2}; this server's journal ends at {3}")
)

// Why a client is disconnected or refused.
var (
	WhyNewerClient = worded("newer-client", "the same client has attached again on a newer connection")
	WhyWroteThere  = worded("wrote-there", "split brain: the client has written on the side of {0}, and this server lacks those writes")
	WhyRemovedHere = worded("removed-here", "this server was removed from the volume")
	WhyJournalAnew = worded("journal-anew", "this server's journal begins anew")
	WhyGoesBack    = worded("goes-back", "the volume is going back to an earlier state")
	WhyNoChange    = worded("no-change", "a client may not send a request of kind {0}")
	// About: the outdated generation.
	WhyOldGeneration = worded("old-generation", "the same client has attached again on a newer connection")
	WhyExtent        = worded("extent", "the range {0} is outside the volume, which has {1} bytes")
	WhyClientBarred  = worded("client-barred", "client {0} is barred, because a takeover or a command has cut it off")
	WhyOldToken      = worded("old-token", "token {0} is older than {1}")
	WhyOutdatedView  = worded("outdated-view", "another client has written since client {0} began to read")
	WhyHolder        = worded("holder", "client {0} holds the volume through server {1}")
	WhyShrinks       = worded("shrinks", "the volume has {0} bytes; shrinking would cut off data")
)

// Why a command's record is refused.
var (
	WhyNotNow          = worded("not-now", "nothing was changed, because the volume accepts no changes now: {text}")
	WhyUnconfirmed     = worded("unconfirmed", "nothing was changed, because the volume accepts no changes now: {text}")
	WhyNoMasterAnswers = worded("no-master-answers", "server {0} reaches no master")
	WhyNoLease         = worded("no-lease", "the other servers have not confirmed that {0} is still the master")
	WhyFrozen          = worded("frozen", "a snapshot of several volumes is being taken")
	WhyStandby         = worded("standby", "the volume is a standby, which only follows its source until it is activated")
	WhyStandbyMoves    = worded("standby-moves", "the standby is between two states of its source")
	WhyManyCommands    = worded("many-commands", "{0} commands are under way")
	WhyOtherMaster     = worded("other-master", "the master changed meanwhile; nothing was changed; type the command again")
	WhyOtherCommand    = worded("other-command", "another command changed the snapshot or rolled the volume back meanwhile; nothing was changed; check the snapshots before you type the command again")
	WhyAttachedSince   = worded("attached-since", "client {0} attached meanwhile; nothing was changed; unmount and detach there, and type the command again")
	WhyRecordLost      = worded("record-lost", "the master changed, or its link broke, before the command was committed; nothing was changed; type the command again")
)

// Why a server is distrusted, that is, suspected of having lost data.
var (
	WhyHighWater = worded("marks", "the server's own marks file says that its journal once held more")
	// About: the new and the remembered incarnation, the remembered number.
	WhyDirReplaced = worded("dir-replaced", "its data directory was replaced")
	// About: its epoch, the remembered epoch.
	WhyOldCopy     = worded("old-copy", "the server's data directory is an older copy")
	WhyLostRecords = worded("lost-records", "the server lost records: its journal ends at {0}, and it had acknowledged {1}")
	// About: a peer, the epoch in which it saw this server, our older epoch.
	WhyRemembered   = worded("remembered", "server {0} remembers a later state of this server than this data directory holds")
	WhyAcknowledged = worded("acknowledged", "server {0} remembers record {1} of this server; the journal ends at {3}")
	// About: the roster's number, the higher remembered one, their epoch.
	WhyOldRoster = worded("old-roster", "the server's data directory is an older copy")
	// About: a peer, roster number and epoch that we accepted, our roster number.
	WhyAcceptedLater = worded("accepted-later", "server {0} remembers a later state of this server than this data directory holds")
	// About: a peer, an epoch that it saw this server lead, our older epoch.
	WhyLedLater = worded("led-later", "server {0} remembers a later state of this server than this data directory holds")
	// About: a peer, an epoch that lists us in sync but that we never promised.
	WhyNeverPromised  = worded("never-promised", "server {0} remembers a later state of this server than this data directory holds")
	WhyCommittedThere = worded("committed-there", "record number {0} is committed at server {1}, with this server in the in-sync set; the journal ends at {2}")
	// About: the journal's last number, the number it once held, the epoch.
	WhyHeldMore   = worded("held-more", "the journal ends at {0}; it once held {1}")
	WhyImageHolds = worded("image-holds", "the image holds record number {0}; the journal ends at {1}")
	// About: our own epoch, its first number, the journal's lower last number.
	WhyBeginsAfter = worded("begins-after", "the journal ends at {2}; it once held {1}")
	WhyInitWrites  = worded("init-writes", "`blockrepl volume init` is writing the image, or was interrupted while it did")
	WhyInitCreates = worded("init-creates", "init creates the volume")
	WhyImageLacks  = worded("image-lacks", "record {0}, which the server's image lacks, is damaged in its journal, and no other server has it")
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
