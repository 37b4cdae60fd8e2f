// Package scrub finds and repairs the damaged blocks of one copy of a volume, with the help of the other copies.
//
//	mend.go    fetches a damaged block from another copy and writes it again, while the reader waits
//	inherit.go fetches the checksums of lost blocks, which a resync does not copy
//	pass.go    a scrub: every copy reads and repairs a window, then they compare digests
//	verify.go  a scrub on request, and its report
//	settle.go  the vote where digests differ or sums (checksums) are missing
//	answer.go  this copy's side of all three
//	ask.go     the calls between copies
//	chores.go  starts scrubs when they are due, retries lost blocks, reports repairs
//	declare.go tells the backups that a repair has changed content without a record
//	disk.go    the image, in the terms of package repair
//
// Package repair makes the decisions. Any copy can lead a scrub, normally the master. Each keeps its own
// position and findings (state.go), so another one can resume.
//
// # No copy waits for another
//
// A copy answers a fetch at once with the bytes that it has, damaged or not, and the record numbers between which it read
// them. It never repairs or pauses first. The asking copy redoes its own records on those bytes (repair.Redo). Two
// copies that need each other therefore cannot deadlock, and a block that clients rewrite all the time is repaired
// like any other.
//
// The applier is the exception, because it needs content that a faster peer may have overwritten. That peer has saved
// the content for the newest snapshot, and answers from there. Only bytes that match the local sum count.
package scrub

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is a Scrubber's view of its volume.
type Volume interface {
	// Identity, Position and Linked do not block.
	Identity() (name string, id record.VolumeID)
	Position() Position
	Linked(record.ServerID) bool

	Pause() // stops applying records to the image until Resume, which must come soon
	Resume()
	Reach(context.Context, record.Seq) error // waits until all records through that number are applied to the image
	// Records returns a non-empty prefix of the records from..to, or an error if they are not kept.
	Records(from, to record.Seq) ([]*record.Record, error)
	// Snapshot returns the number of the newest local snapshot, or 0. OldContentAt reads the content at a snapshot.
	Snapshot() record.Seq
	OldContentAt(ctx context.Context, seq record.Seq, p []byte, off int64) error
	// CheckSnapshots verifies about pieceBytes of the old contents that the snapshots keep, and has damaged ones
	// replaced. next is where to continue, or 0 at the end.
	CheckSnapshots(from record.Seq) (next record.Seq, err error)

	// Changed reports that a repair has written bytes without a journal record. altered means that the content changes,
	// so that reads in flight may have seen the old content.
	Changed(bytes int64, altered bool)
	Sync() error  // makes the image and its sums durable
	Failed(error) // reports that a write to the image has failed
	Save(*State) error
	Stand(replica.Compared) // tells the state machine how fit this copy is to lead
	Note(*replica.Note)
	Wall() time.Time
}

// Position is the state of the local copy at one moment.
type Position struct {
	Roster     *roster.Roster
	Epoch      record.Epoch // the epoch that the copy follows; it changes before the new epoch affects the journal or the image
	Consistent bool         // the image equals the volume's state after some record, which it does not during a resync
	Resets     int          // changes whenever the journal is dropped
	// Applied is the last record that is fully applied to the image. Applying is the highest record number whose data
	// the image may contain.
	Applied, Applying record.Seq
}

// continues reports whether the image got from position p to next only by applying records of one epoch, so that the
// record numbers of both are comparable.
func (p Position) continues(next Position) bool {
	return p.Consistent && next.Consistent && p.Epoch == next.Epoch && p.Resets == next.Resets
}
