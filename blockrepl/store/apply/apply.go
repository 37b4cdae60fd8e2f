// Package apply writes a volume's records to this server's disks.
//
//	Writer        batches to the journal, in order; waits for their fsyncs
//	StallWatch    notices that the journal hangs, for all volumes at once
//	Budget        bounds the memory of all rings and appliers of a server
//	Ring          keeps the newest records in memory, for the applier and the senders
//	Applier       committed records to the image, neighbours in one call
//	prefetcher    requests the old blocks that records will need, as they arrive
//	Checkpointer  fsyncs the image, so that records need not be kept
//	Census        adds up the checksums of the image after one record, while later ones are applied
//	Sampler       hashes a few blocks, to recognize the image after a restart
//
// It makes no decisions: the volume's state machine determines which records are committed or may be trimmed.
// Progress is reported as a number through which all work is done.
package apply

import (
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is the applier's and checkpointer's view of their volume. Only Mend and Resize may block.
type Volume interface {
	// JournalResets counts the journal's resets. It is read before the work and passed to Applied or Synced, so
	// that results from before a reset can be ignored.
	JournalResets() uint64
	// Applied tells the volume that the image holds all records through seq. missed holds the applied records that were
	// unreadable at startup, which the volume's state machine has not seen yet.
	Applied(resets uint64, seq record.Seq, missed []*record.Record)
	// AppliedEarly tells the volume that the command in record seq has taken effect ahead of earlier records.
	AppliedEarly(seq record.Seq)
	// Synced reports that the image is fsynced through seq, with samples of its blocks.
	Synced(resets uint64, seq record.Seq, image []saved.Sample)
	// Awaited tells the volume that a caller of Applier.Reach is waiting for record seq. The volume then has the
	// records through seq applied as soon as they are committed, instead of letting them gather for a larger batch.
	Awaited(seq record.Seq)

	// Mend replaces a damaged record with a peer's copy. It returns false if no peer has the record.
	Mend(damage error) bool
	// Unreadable reports that a record which must be applied could not be repaired.
	Unreadable(seq record.Seq, damage error)
	// Resize changes the image's size.
	Resize(size int64) error
	// Full tells the volume that a write to the image found the file system full, and will be retried. Fits tells the
	// volume that a write to the image has succeeded, which ends that condition.
	Full(err error)
	Fits()
	// Fail takes this server's copy of the volume out of service after a disk error. what names the failed part:
	// "journal" or "image".
	Fail(what string, err error)
}

// calls times one goroutine's calls to the image.
type calls struct {
	now   func() replica.Time
	took  func(time.Duration) // receives each call's duration
	since atomic.Int64        // replica.Time at which the current call began, or 0
}

func (c *calls) begin() { c.since.Store(int64(c.now())) }

func (c *calls) end() { c.took(c.now().Sub(replica.Time(c.since.Swap(0)))) }

// Waits returns how long the current call has been running, or 0 if there is none.
func (c *calls) Waits() time.Duration {
	if since := replica.Time(c.since.Load()); since != 0 {
		return c.now().Sub(since)
	}
	return 0
}
