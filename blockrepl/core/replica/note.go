package replica

import "strings"

// Notes are the texts of log lines. Package events matches these constants to build the event log.

// Notes about elections and changes of master.
const (
	NoteAsks          = "asking for promises"
	NotePromised      = "promised"
	NoteBegins        = "mastership begins"
	NoteServing       = "serving"
	NoteFollowing     = "following"
	NoteTakesOver     = "no master leads; taking over"
	NoteTakenOver     = "the master has moved to this server"
	NoteAgain         = "beginning a new epoch (a master's term), because another server was promised a newer epoch and has not used it"
	NoteEpochTwice    = "this server was the master in the same epoch (a master's term) before its data was replaced; beginning a new epoch"
	NoteHandsOver     = "handing over"
	NoteNotTakenOver  = "the other server has not taken over; continuing as master"
	NoteNotHandedOver = "the master answers, but has not handed over; continuing without it, as --old-master-dead says"
	NoteStepsDown     = "stepping down"
	NoteSplit         = "split brain: two masters both took writes"
	NoteSplitOver     = "split brain is resolved"
)

// The in-sync set and membership.
const (
	NoteInSync      = "in-sync set changed"
	NoteAdmits      = "slave has everything; admitting it to the in-sync set"
	NoteWithout     = "continuing without a server; a majority has recorded that the server is out of sync"
	NoteOnContinue  = "on_degraded = continue: continuing without a server; that server must not be promoted now"
	NoteExcluded    = "the promotion excluded servers; they must not be promoted before they are in sync again"
	NoteFallsBehind = "a slave that was about to be in sync no longer keeps up; writes continue without it"
	NoteRemoved     = "this server is no longer one of the volume's servers"
	NoteOptions     = "options changed"
	NoteShortens    = "every member is in sync; old entries of the epoch history (the list of masters' terms) are deleted"
)

// NoteClientTakesOver reports that a client displaces the client that holds the volume.
const NoteClientTakesOver = "a client takes the volume from another client"

// Blocked or slow writes.
const (
	NoteSilent        = "a server in sync does not answer; writes wait for that server"
	NoteSlow          = "a server in sync is slow; each write waits for it"
	NoteSlowOver      = "no server in sync is slow any more"
	NoteSlowed        = "writes are slowed down until a server has caught up; it takes them more slowly than clients write"
	NoteSlowedOver    = "writes are no longer slowed down"
	NoteThawed        = "writes were held for a snapshot of several volumes that did not arrive; they resume"
	NoteNoSpace       = "this server has no space; another one is asked to take over"
	NoteOldImageFails = "the old image of this witness cannot be used; the witness keeps voting"
	NoteImageHangs    = "the image does not answer; asking another server to take over"
	NoteShed          = "the records that a server out of sync lacks are deleted to free some space; it will be resynced"
)

// Links and their traffic. NotePeerIs is followed by the peer's state.
const (
	NotePeerIs      = "peer is "
	NotePeerLeaves  = "peer leaves"
	NoteFetches     = "fetching records that another server holds beyond this journal's end"
	NoteOtherTail   = "another server's records beyond the end of this journal belong to a different history; continuing without them"
	NoteStreamEnds  = "cannot send further records to a server, because the next record cannot be read"
	NoteForeignAck  = "a peer acknowledges a record that differs from this server's record of that number"
	NoteNotKept     = "a peer requests records that this server's journal no longer keeps"
	NoteOtherRecord = "the master sends a record that differs from this server's record of the same number"
	NoteStrayRecord = "the master sends a record that does not follow this server's last record"
)

// This server's journal and image.
const (
	NoteFailed       = "volume failed on this server; it takes no further part until a restart"
	NoteNoImage      = "image cannot be opened yet; the volume takes no part here until it can, and the server tries again by itself"
	NoteDistrusted   = "this server lost records that it had acknowledged; it must be resynced"
	NoteSetAside     = "records after the last record that this server and the master have in common are set aside"
	NoteOursSetAside = "records that the master does not have are set aside"
	NoteNotSetAside  = "records that the master does not have cannot be set aside: the journal's first records are damaged"
	NoteResync       = "resync begins; this server cannot be promoted until it ends"
	NoteCompared     = "the resync has compared the whole image; applying the records that have come since"
	NoteCopiesAnew   = "the resync has copied writes that were set aside later; copying all data again"
	NoteResyncOver   = "resync ended; the image can be used again"
)

// Notes that the shell and its helpers post: about damage, free space, snapshots, backups and standbys.
const (
	NoteRepaired   = "damaged blocks were repaired"
	NoteBlocksLost = "blocks are damaged, and no copy has them intact"
	NoteRotting    = "the disk keeps damaging blocks"
	NoteDiffers    = "image differs from another copy"

	NoteJournalFull     = "no space for the journal; writes wait until there is space"
	NoteJournalHasSpace = "there is space for the journal again"
	NoteImageFull       = "no space for the image; committed writes wait in the journal until there is space"
	NoteImageHasSpace   = "there is space for the image again"

	NoteSnapshotGone = "snapshot is gone from this server"
	NoteSnapshotLost = "snapshot is lost: no copy has its content"
	NoteRestored     = "volume was restored from an archive"
	NoteArchiveGap   = "the archive has a gap; a new base (full backup) ends the gap"

	NoteBackupDiffers = "a backup or a standby differs from its volume"
	NoteBackupMended  = "a backup or a standby equals its volume again"

	NoteRolledBack = "volume went back to a snapshot"
	NoteActivated  = "standby activated"
	NoteSuperseded = "another cluster has activated a standby of the volume, so the volume here takes no new writers"
)

// AsksToPromote is the argument "why" of NoteAsks in a promotion, a handover or a takeover.
const AsksToPromote = "promoting"

// ConstantOf returns the constant that a note's text was made from.
func ConstantOf(text string) string {
	if strings.HasPrefix(text, NotePeerIs) {
		return NotePeerIs
	}
	return text
}
