// Package scrub keeps the blocks of one copy right, with the help of the other copies.
//
//	mend.go    fetches a damaged block from another copy and writes it again, while the reader waits
//	pass.go    a scrub: every copy reads and repairs a window, then they compare digests
//	verify.go  a scrub on request, and its report
//	settle.go  the vote where digests differ or sums are missing
//	answer.go  this copy's side of all three
//	ask.go     the calls between copies; previous.go has their form for servers of 0.4.0
//	chores.go  starts scrubs when they are due, retries lost blocks, reports repairs
//	disk.go    the image, in the terms of package repair
//
// Package repair makes the decisions. Any copy can lead a scrub, normally the master. Each keeps its own
// position and findings (state.go), so another one can resume.
//
// # No copy waits for another
//
// A copy answers a fetch at once with the bytes that it has, damaged or not, and the numbers between which it read
// them. It never repairs or pauses first. The asking copy redoes its own records on those bytes (repair.Redo). Two
// copies that need each other therefore cannot deadlock, and a block that clients rewrite all the time is repaired
// like any other.
//
// The applier is the exception, because it needs content that a faster peer may have overwritten. That peer has saved
// the content for the newest snapshot, and answers from there. Only bytes that match our sum count.
package scrub

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is a Scrubber's view of its volume.
type Volume interface {
	// Identity, Position and Link do not block.
	Identity() (name string, id record.VolumeID)
	Position() Position
	Link(record.ServerID) Transport // nil if it is down

	Pause() // keeps the image as it is until Resume, which must come soon
	Resume()
	Reach(context.Context, record.Seq) error // waits until the image holds all through a number
	// Records returns a non-empty prefix of the records from..to, or an error if they are not kept.
	Records(from, to record.Seq) ([]*record.Record, error)
	// Snapshot returns the number of the newest local snapshot, or 0. OldContentAt reads the content at a snapshot.
	Snapshot() record.Seq
	OldContentAt(ctx context.Context, seq record.Seq, p []byte, off int64) error
	// CheckSnapshots reads about pieceBytes of the snapshots' old contents, and has damaged ones replaced. next is 0 at the end.
	CheckSnapshots(from record.Seq) (next record.Seq, err error)

	// Changed reports bytes that were written outside the log. altered means that readers may have seen others.
	Changed(bytes int64, altered bool)
	Sync() error  // makes the image and its sums durable
	Failed(error) // a write to the image has failed
	Save(*State) error
	Stand(replica.Compared) // tells the state machine how fit this copy is to lead
	Note(*replica.Note)
	Wall() time.Time
}

// Position is the state of the local copy at one moment.
type Position struct {
	Roster     *roster.Roster
	Epoch      record.Epoch // changes before the journal or the image does
	Consistent bool         // the image is the state after some record
	Resets     int          // changes whenever the journal is dropped
	// Applied is the last number in the image. Applying is an upper bound on the number of any data in it.
	Applied, Applying record.Seq
}

// continues reports whether the image went from p to next by records of one epoch alone.
func (p Position) continues(next Position) bool {
	return p.Consistent && next.Consistent && p.Epoch == next.Epoch && p.Resets == next.Resets
}

// Transport is a connection to one peer.
type Transport interface {
	Peer() record.ServerID
	Can(wire.Capability) bool
	Send(tag uint64, msg wire.Message) // never waits
	Done() <-chan struct{}             // closed when the link has ended
}
