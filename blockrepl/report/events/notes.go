package events

import (
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// noted describes the event that a note (a log line of the state machine) produces.
type noted struct {
	kind client.EventKind // "" for a minor note that belongs to no kind of event
	// text is the event's message, with the note's arguments in braces. If it is empty, the note creates no event,
	// although a change of the roster (membership) that goes with it may.
	text string
}

// notes maps the constant of each note to its event.
var notes = map[string]noted{
	replica.NoteBegins:     {kind: client.EventMaster},
	replica.NoteFollowing:  {kind: client.EventMaster},
	replica.NoteTakesOver:  {kind: client.EventMaster},
	replica.NoteTakenOver:  {kind: client.EventMaster},
	replica.NoteOptions:    {kind: client.EventOptions},
	replica.NoteInSync:     {kind: client.EventInSync},
	replica.NoteWithout:    {kind: client.EventExcluded},
	replica.NoteOnContinue: {kind: client.EventExcluded},
	replica.NoteRemoved:    {kind: client.EventMemberGone},

	replica.NoteSilent:     {client.EventSilent, "server {peer}, which is in sync, does not answer; writes wait for it"},
	replica.NoteSlow:       {client.EventSlow, "server {server} is slow; each write waits {wait} for it, and {others} for the others"},
	replica.NoteSlowOver:   {client.EventSlowOver, "server {server} does not hold writes up any more"},
	replica.NoteSlowed:     {client.EventSlow, "writes are slowed down until server {server} has caught up"},
	replica.NoteSlowedOver: {client.EventSlowOver, "writes are no longer slowed down for server {server}"},

	replica.NoteClientTakesOver: {client.EventTakeover, "client {client} took the volume from client {holder}, through server {server}"},

	replica.NoteResync:     {client.EventResync, "the image here is compared with that of {master}, and what differs is copied"},
	replica.NoteResyncOver: {client.EventResyncOver, "the resync has ended, and the image here is whole again"},

	replica.NoteSplit:     {client.EventSplit, "split brain: this server and {peer} both continued; choose a side with `blockrepl volume resolve`"},
	replica.NoteSplitOver: {client.EventSplitOver, "split brain is resolved"},

	replica.NoteSetAside:     {client.EventSetAside, "records {first} to {last}, which the master lacks, are set aside"},
	replica.NoteOursSetAside: {client.EventSetAside, "records {first} to {last}, which the master lacks, are set aside"},
	replica.NoteDistrusted:   {client.EventDistrusted, "this server lost records that it had acknowledged: {reason}"},

	replica.NoteRepaired:   {client.EventRepaired, "{bytes} damaged bytes of the image here, the first at {first}, were repaired from another copy"},
	replica.NoteBlocksLost: {client.EventBlocksLost, "{bytes} bytes, the first at {first}, are damaged, and no copy in sync has them; reads there fail"},
	replica.NoteRotting:    {client.EventRotting, "the disk of the image here keeps damaging blocks; {blocks} were repaired so far"},
	replica.NoteDiffers:    {client.EventDiffers, "verify: {bytes} bytes of the image here differ from that of {master}"},
	replica.NoteFailed:     {client.EventFailed, "the {what} failed; the volume takes no part here until a restart: {err}"},
	replica.NoteNoImage:    {client.EventFailed, "the {what} cannot be opened yet: {err}"},

	replica.NoteJournalFull:     {client.EventDiskFull, "no space for the journal; writes wait until there is space"},
	replica.NoteJournalHasSpace: {client.EventDiskRoom, "there is space for the journal again"},
	replica.NoteImageFull:       {client.EventDiskFull, "no space for the image; committed writes wait in the journal until there is space"},
	replica.NoteImageHasSpace:   {client.EventDiskRoom, "there is space for the image again"},

	replica.NoteSnapshotGone: {client.EventSnapshotGone, "snapshot {bookmark} is gone from this server: {reason}"},
	replica.NoteSnapshotLost: {client.EventSnapshotLost, "snapshot {bookmark} is lost: no copy has its content"},
	replica.NoteRestored:     {client.EventRestored, "the volume holds what the archive {archive} has of {time}"},
	replica.NoteArchiveGap:   {client.EventArchiveGap, "the archive has a gap, which a new base (full backup) ends: {reason}"},

	replica.NoteBackupDiffers: {client.EventBackupDiffers, "{reason}"},
	replica.NoteBackupMended:  {client.EventBackupMended, "{reason}"},

	replica.NoteRolledBack: {client.EventRolledBack, "the volume went back to snapshot {bookmark}; what it held before is snapshot {before}"},
	replica.NoteActivated:  {client.EventActivated, "the volume is activated, with record number {number} of {source}, written at {time}"},
	replica.NoteSuperseded: {client.EventSuperseded, "cluster {cluster} has activated a standby of the volume, so the volume here takes no new writers"},

	// These notes are only details, and create no event.
	replica.NotePeerIs:        {},
	replica.NoteThawed:        {},
	replica.NotePeerLeaves:    {},
	replica.NoteAsks:          {},
	replica.NotePromised:      {},
	replica.NoteServing:       {},
	replica.NoteHandsOver:     {},
	replica.NoteStepsDown:     {},
	replica.NoteNotTakenOver:  {},
	replica.NoteAgain:         {},
	replica.NoteEpochTwice:    {},
	replica.NoteNotHandedOver: {},
	replica.NoteExcluded:      {},
	replica.NoteNoSpace:       {},
	replica.NoteImageHangs:    {},
	replica.NoteOldImageFails: {},
	replica.NoteAdmits:        {},
	replica.NoteFallsBehind:   {},
	replica.NoteShortens:      {},
	replica.NoteCompared:      {},
	replica.NoteCopiesAnew:    {},
	replica.NoteFetches:       {},
	replica.NoteOtherTail:     {},
	replica.NoteShed:          {},
	replica.NoteNotSetAside:   {},
	replica.NoteStreamEnds:    {},
	replica.NoteForeignAck:    {},
	replica.NoteNotKept:       {},
	replica.NoteOtherRecord:   {},
	replica.NoteStrayRecord:   {},
}

// argsOf returns the arguments of a note as strings.
func argsOf(n *replica.Note) map[string]string {
	if len(n.Args) < 2 {
		return nil
	}
	args := make(map[string]string, len(n.Args)/2)
	for i := 0; i+1 < len(n.Args); i += 2 {
		args[fmt.Sprint(n.Args[i])] = fmt.Sprint(n.Args[i+1])
	}
	return args
}

// expand substitutes the arguments into text.
func expand(text string, args map[string]string) string {
	for k, v := range args {
		text = strings.ReplaceAll(text, "{"+k+"}", v)
	}
	return text
}
