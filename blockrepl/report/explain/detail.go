package explain

import (
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// details holds the templates for events between servers, or between a server and its clients. {0} is
// Reason.About[0], and so on; {cause} is the underlying reason.
var details = map[health.Why]string{
	// The state of a link, or why it closed.
	health.WhyNoLinkYet:     "no link yet",
	health.WhyNewerLink:     "a newer link",
	health.WhyLinkClosed:    "link closed",
	health.WhyStops:         "stopping: {0}",
	health.WhyNoAnswer:      "no answer for {0}",
	health.WhyMasterQuiet:   "the master has been silent for {0}",
	health.WhyOtherName:     "it calls the volume {0}",
	health.WhyOtherUUID:     "that server holds another volume of this name",
	health.WhyManyEpochs:    "it claims to know {0} masters",
	health.WhyBothContinued: "split brain: the masters of epoch (term) {0} there and epoch {1} here both continued",

	// Why a server stopped being the master, or a candidate for master.
	health.WhyKnowsEpoch:   "server {0} knows a newer master",
	health.WhyTakesEpoch:   "server {0} is taking over",
	health.WhyLeadsEpoch:   "server {0} leads",
	health.WhyHasPromised:  "the server has promised to follow another server",
	health.WhyOwnPromise:   "the server took too long to store its own vote",
	health.WhyNewEpoch:     "the master is just changing; try again",
	health.WhyNoPromises:   "no promises in time",
	health.WhyEpochsEnd:    "another server may be taking over, and this server's history of masters is full",
	health.WhyDataLost:     "it has lost data",
	health.WhyCreationLate: "the creation took too long",
	health.WhyNoTail:       "records that another server holds did not come in time",
	health.WhyDiskSlow:     "the server's journal has not finished an fsync for {0}; another server can take over",
	health.WhySays:         "server {0}: {1}",
	health.WhyRefuses:      "server {0} refuses: {1}",
	health.WhyOutBy:        "the servers in sync are now {2}",

	// Why a server refuses its vote (a promise) to a candidate, or a master refuses to hand over.
	health.WhyNoPromise:     "it refuses its vote: {0}",
	health.WhyNotItsEpoch:   "it takes itself for {1}",
	health.WhyIsPromised:    "the server has promised to follow another server already",
	health.WhyImageNotBlank: "its image has content: {0}",
	health.WhyExistsIn:      "the volume exists on {0}",
	health.WhyOtherHere:     "{0} has another volume of this name",
	health.WhyServersDiffer: "the volume's servers, beginning with the one that creates it, are {0} on {1} and {2} on {3}",
	health.WhySizesDiffer:   "the volume has {0} bytes on {1} and {2} on {3}",
	health.WhyResolveFirst:  "split brain: resolve it first",
	health.WhyNotMaster:     "{0} is not the master",
	health.WhyNotServing:    "the master has not begun to serve",
	health.WhyHandsOverTo:   "it hands over to {0} already",
	health.WhyNotSynced:     "{0} is not in the in-sync set ({1})",

	// Why a server does not follow the master, or needs a resync.
	health.WhyDoesNotJoin:   "it does not join: {0}",
	health.WhyCopying:       "the server's image is still being copied",
	health.WhyBeingCopied:   "its image is being copied",
	health.WhyResyncWaits:   "the server's resync continues when the master serves",
	health.WhySpared:        "resync begins when the snapshots that only that server has are fetched",
	health.WhyResyncLater:   "{cause}; resync begins when the master serves",
	health.WhyIsBlank:       "it is blank",
	health.WhyOtherSize:     "the volume has {0} bytes, and its configuration says {1}; make that equal and restart it",
	health.WhyNotKept:       "records from {0} are no longer kept",
	health.WhyUnreadable:    "record {0} cannot be read in the journal of {1}, and no other server has it",
	health.WhyBeginsAbove:   "the server's journal begins at record {0}, above the last common number {1}",
	health.WhyOtherSum:      "its record {0} differs from ours",
	health.WhyAnotherSum:    "its record {0} differs",
	health.WhyDamagedHere:   "record {0}, which this server's image lacks, is damaged in its journal",
	health.WhyReplaced:      "its data directory was replaced",
	health.WhyStoresNothing: "it answers, but stores nothing",
	health.WhyGivenUp:       "records that the server lacks were given up for lack of space",
	health.WhyImageAhead:    "the server's image may hold records up to {0}, the last common one is {1}",
	health.WhyEndsAt:        "the server's journal ends at {0}, not at {1}",
	health.WhyJournalMoved:  "the server's journal changed meanwhile; the server is asked again",
	health.WhyBadState:      "the state that the server reports is inconsistent",
	health.WhyNotAmong:      "{0} and {1} must be among the members, which are {2}",
	health.WhyWasWitness:    "the server was a witness, and opens its image first",
	health.WhyInitRunning:   "`blockrepl volume init` is preparing the server's image",

	// Inconsistent messages from a peer, which close its link.
	health.WhyCommitAbove:  "the peer reports record number {0} as committed, but {1} as its last number",
	health.WhyJoinAbove:    "the peer joins epoch (a master's term) {0} at record number {1}, but reports {2} as its last",
	health.WhyJoinedAbove:  "the peer joined at record number {0}, above this server's last, {1}",
	health.WhyAcksAbove:    "the peer acknowledges record number {0}; the last is {1}",
	health.WhyAsksFor:      "the peer requests records {0}..{1}, but the journal keeps only {2}..{3}",
	health.WhyForwardOrder: "forwarded write {0} arrived out of order, after {1}",
	health.WhyManyForwards: "too many forwarded writes are waiting for the master to accept them",
	health.WhyForwardOf:    "it forwards a change of {0}",
	health.WhyRecordVolume: "record {0} is of volume {1}; this server's volume is {2}",
	health.WhyRecordEpoch:  "record {0} is of epoch (a master's term) {1}, but this server follows epoch {2}",
	health.WhyRecordPrev:   "record {0} of epoch {1} follows {2}; this server's journal ends at {3}",

	// Why a client is disconnected or refused.
	health.WhyNewerClient:   "the same client has attached again on a newer connection",
	health.WhyWroteThere:    "split brain: the client has written on the side of {0}, and this server lacks those writes",
	health.WhyRemovedHere:   "this server was removed from the volume",
	health.WhyJournalAnew:   "this server's journal begins anew",
	health.WhyNoChange:      "a client may not send a request of kind {0}",
	health.WhyOldGeneration: "the same client has attached again on a newer connection",
	health.WhyExtent:        "the range {0} is outside the volume, which has {1} bytes",
	health.WhyClientBarred:  "client {0} is barred, because a takeover or a command has cut it off",
	health.WhyOldToken:      "token {0} is older than {1}",
	health.WhyHolder:        "client {0} holds the volume through server {1}",
	health.WhyShrinks:       "the volume has {0} bytes; shrinking would cut off data",
	health.WhyGoesBack:      "the volume is going back to an earlier state",

	// Why the master refuses to write the record of an operator's command.
	health.WhyNotNow:          "nothing was changed, because the volume accepts no changes now: {cause}",
	health.WhyUnconfirmed:     "nothing was changed, because the volume accepts no changes now: {cause}",
	health.WhyNoMasterAnswers: "server {0} reaches no master",
	health.WhyNoLease:         "the other servers have not confirmed that {0} is still the master",
	health.WhyFrozen:          "a snapshot of several volumes is being taken",
	health.WhyStandby:         "the volume is a standby, which only follows its source until it is activated",
	health.WhyStandbyMoves:    "the standby is between two states of its source",
	health.WhyManyCommands:    "{0} commands are under way",
	health.WhyOtherMaster:     "the master changed meanwhile; nothing was changed; type the command again",
	health.WhyOtherCommand:    "another command changed the snapshot or rolled the volume back meanwhile; nothing was changed; check the snapshots before you type the command again",
	health.WhyAttachedSince:   "client {0} attached meanwhile; nothing was changed; unmount and detach there, and type the command again",
	health.WhyRecordLost:      "the master changed, or its link broke, before the command was committed; nothing was changed; type the command again",

	// Why a server's data is distrusted.
	health.WhyHighWater:      "the server's own marks file says that its journal once held more",
	health.WhyDirReplaced:    "its data directory was replaced",
	health.WhyOldCopy:        "the server's data directory is an older copy",
	health.WhyLostRecords:    "the server lost records: its journal ends at {0}, and it had acknowledged {1}",
	health.WhyRemembered:     "server {0} remembers a later state of this server than this data directory holds",
	health.WhyAcknowledged:   "server {0} remembers record {1} of this server; the journal ends at {3}",
	health.WhyOldRoster:      "the server's data directory is an older copy",
	health.WhyAcceptedLater:  "server {0} remembers a later state of this server than this data directory holds",
	health.WhyLedLater:       "server {0} remembers a later state of this server than this data directory holds",
	health.WhyNeverPromised:  "server {0} remembers a later state of this server than this data directory holds",
	health.WhyCommittedThere: "record number {0} is committed at server {1}, with this server in the in-sync set; the journal ends at {2}",
	health.WhyHeldMore:       "the journal ends at {0}; it once held {1}",
	health.WhyImageHolds:     "the image holds record number {0}; the journal ends at {1}",
	health.WhyBeginsAfter:    "the journal ends at {2}; it once held {1}",
	health.WhyInitWrites:     "`blockrepl volume init` is writing the image, or was interrupted while it did",
	health.WhyInitCreates:    "init creates the volume",
	health.WhyImageLacks:     "record {0}, which the server's image lacks, is damaged in its journal, and no other server has it",
}

// Facts returns the raw details that the sentences omit, such as epochs and incarnations, for programs and
// for debugging. It returns "" if there are none.
func Facts(list ...health.Reason) string {
	var parts []string
	for i := range list {
		for r := &list[i]; r != nil; r = r.Cause {
			if len(r.About) > 0 {
				parts = append(parts, list[i].String())
				break
			}
		}
	}
	return strings.Join(parts, "; ")
}

func (s Speaker) detail(text string, r *health.Reason) string {
	words := []string{"{cause}", s.cause(r)}
	for i, a := range r.About {
		if ids, ok := a.([]record.ServerID); ok {
			a = roster.Names(ids)
		}
		if d, ok := a.(time.Duration); ok && d >= time.Second {
			a = long(d)
		}
		words = append(words, fmt.Sprintf("{%d}", i), fmt.Sprint(a))
	}
	return strings.NewReplacer(words...).Replace(text)
}
