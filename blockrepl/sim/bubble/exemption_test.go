package bubble

import (
	"flag"
	"fmt"
	"sync/atomic"
)

// The exemptions: the cases in which an oracle accepts what it otherwise calls a failure. A fault of the product gets
// a fix, and no row here. No row excuses the loss of a named snapshot while a disk that has it works.
var (
	// Reads and stored data.
	exDoomedBlock        = exempt("doomed-block", "a read fails at a block that no copy has intact")
	exRotDuringFault     = exempt("rot-during-fault", "a read fails at a rotten block, because the good copy has failed, was cut off or has left the in-sync set")
	exUnsureSnapshot     = exempt("unsure-snapshot", "a snapshot has later content, because its command timed out and took effect afterwards")
	exMomentAfterFaults  = exempt("moment-after-faults", "a past time is not opened, because several faults, or a lack of space, may have cost its records")
	exMomentRefused      = exempt("moment-refused", "a past time cannot be opened after a fault or a command, such as a wrong clock")
	exScheduleAfterSkews = exempt("schedule-after-skews", "a scheduled snapshot expired early, because after three starts with a wrong clock no server knows the time")
	exEmptyRestore       = exempt("empty-restore", "a restore of unknown outcome may leave an empty volume, because it writes the beginning last")
	exArchiveAfterSplit  = exempt("archive-after-split", "the backup of a volume with two masters is not restored, because either side may have written it")

	// Clients.
	exClientOfRemoved  = exempt("client-of-removed", "a client's connection ends or fails while its volume may be removed")
	exClosedByRollback = exempt("closed-by-rollback", "a connection ends after a rollback of unknown outcome, which closes those that have waited for it")
	exLostTenure       = exempt("lost-tenure", "a client with tokens has lost its volume, as after a rollback; TestTakeovers judges the causes")
	exFrozenHost       = exempt("frozen-host", "a client that cannot leave its server need not proceed while a server is frozen")

	// Health and healing.
	exBlockedMove      = exempt("blocked-move", "a move stays blocked in a calm and names the obstacle, while the volume is healthy")
	exRottingDisk      = exempt("rotting-disk", "a volume stays degraded, or jobs and traffic go on, because a disk rots and no server can replace it")
	exUnforcedHandover = exempt("unforced-handover", "a volume that the fault spares has no master for a moment, because the master follows its writer or the balance")
	exUnjudgedHealing  = exempt("unjudged-healing", "healing has no deadline before the calm, because its oracle knows neither drives, doors nor this round's faults")
	exMovesBeyondLimit = exempt("moves-beyond-limit", "more copies move than the limit allows, because servers that a fault separates count apart")
	exSmallDrive       = exempt("small-drive", "a copy lies on a drive smaller than its volume, because healing takes any space")
	exLogOfFoundImage  = exempt("log-of-found-image", "a log is not beside its image, because that store keeps another log of the volume for a found image")

	// Commands.
	exWrongUsage      = exempt("wrong-usage", "a command ends with status 2, because it is repeated, names a retired server, or adds a witness to one copy")
	exEmptyJournal    = exempt("empty-journal", "a command finds no record to show, because a checkpoint has emptied the journal")
	exBlockedDrain    = exempt("blocked-drain", "a drain ends with a failure and yet goes on, because its report names a volume that cannot move yet")
	exForgottenDrain  = exempt("forgotten-drain", "a server that has lost a disk may forget a drain")
	exUnfinishedClone = exempt("unfinished-clone", "the operator removes the partial volume that an interrupted command has left")
	exUnfinishedShare = exempt("unfinished-share", "the operator repeats the creation of a share, because its outcome was unknown")
	exDrainedGateway  = exempt("drained-gateway", "a share refuses to move to a gateway whose drain ends later in the calm")

	// Projects and recoveries.
	exChangedProject   = exempt("changed-project", "a project grows past its quota in a round that has changed it, because an admin may set a quota below the use")
	exForcedGrowth     = exempt("forced-growth", "a project grows past its quota in a round with --no-majority, because that flag lets servers count apart")
	exQuotaRefusal     = exempt("quota-refusal", "a quota refuses a command that must otherwise work, because the most that the command can add exceeds the quota")
	exRecentPattern    = exempt("recent-pattern", "an operator uses a name that the project lacked at the last calm, because an admin may have added it since")
	exFormerName       = exempt("former-name", "an operator sees a name outside the project, because the project, or one of its volumes, once had that name")
	exFormerVolume     = exempt("former-volume", "an operator reaches a volume by its id, because one of the volume's names once was the project's")
	exOrphanWithoutLog = exempt("orphan-without-log", "an image keeps its unsynced writes, and its snapshots are not expected, because its log lay in the lost data directory")
	exAdviceForOrphans = exempt("advice-for-orphans", "advice is not tried between the loss of all journals and the calm, because the ledger would miss an advised recovery")

	// The profile writers, and the other tests of one volume.
	exCarelessLoss    = exempt("careless-loss", "writes may be lost from a careless operator's --accept-loss until all servers are healthy")
	exUndecidedSector = exempt("undecided-sector", "the checker gives up on the history of a sector; cover_test.go bounds how often")
	exOldSize         = exempt("old-size", "a server without a master offers the size from before the volume grew")
	exRottenJournal   = exempt("rotten-journal", "a journal is not replayed, because a fault has damaged a record that nothing has read since")
	exUnknownChanges  = exempt("unknown-changes", "the record of changes refuses to answer, which only costs a full comparison")
)

// exemption is one row of the table.
type exemption struct {
	name, reason string
	uses         atomic.Int64 // by all tests of this process
}

var exemptions []*exemption

func exempt(name, reason string) *exemption {
	e := &exemption{name: name, reason: reason}
	exemptions = append(exemptions, e)
	return e
}

func (e *exemption) use() { e.uses.Add(1) }

// when returns applies, and counts a use if that is true. Call it last in a condition, so that it counts only what
// would otherwise fail.
func (e *exemption) when(applies bool) bool {
	if applies {
		e.use()
	}
	return applies
}

// printExemptions ends a run of the tests.
func printExemptions() {
	if flag.Lookup("test.list").Value.String() != "" {
		return
	}
	for _, e := range exemptions {
		fmt.Printf("exemption %-20s %6d  %s\n", e.name, e.uses.Load(), e.reason)
	}
}
