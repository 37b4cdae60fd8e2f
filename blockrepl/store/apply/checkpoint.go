package apply

import (
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, as a count of bytes written, and the loop, when it needs the image durable. Does:
// fsyncs the image periodically, concurrently with the applier. Goes to: the loop (ImageSynced), which stores
// the number. One goroutine per volume.
//
// No acknowledgement waits for it: it bounds the redo after a crash and lets
// records be trimmed.
//
// Rejected: writing the image back continuously, instead of just before its fsync. The journal's fsyncs then
// meet the image's blocks all the time: the median write got slower, and p99 no better. O_DIRECT for the image
// cost a third of the rate, with the same p99.

// The image is fsynced when either limit is reached. They bound the redo after a crash, and allow records to
// be trimmed while the journal's memtable is only half full. With 64 MiB, more records were flushed to
// tables: write amplification was 1.75 instead of 1.63 for half-compressible data.
const (
	checkpointBytes = 32 << 20
	checkpointEvery = 5 * time.Second
)

// The writeback before a checkpoint ends after writeBackStepsMax steps, after writeBackTimeMax, or once the writes that
// have arrived meanwhile cost writeBackLagBytes, so that the journal is still trimmed in time. The fsync writes the rest
// at once.
const (
	writeBackStepsMax = 256
	writeBackTimeMax  = time.Second
	writeBackLagBytes = checkpointBytes / 2
)

// checkpointCost returns how much a record with that many bytes of data counts towards checkpointBytes. log may be nil.
//
// The surcharge counts twice, so that a share of a memtable gets about four checkpoints, as a whole one does with writes
// of 4 KiB. With only two, the second would come too late.
func checkpointCost(log *journal.Log, rec *record.Record, dataBytes int) int64 {
	cost := int64(dataBytes) + image.BlockBytes
	if log != nil {
		cost += 2 * log.PoolSurcharge(rec)
	}
	return cost
}

// Checkpointer makes the image durable.
type Checkpointer struct {
	v       Volume
	img     *image.Image
	sampler *Sampler
	app     *Applier
	wake    chan struct{} // capacity 1
	quit    chan struct{} // closed by Close
	dirty   atomic.Int64  // the checkpointCost of what was applied since the last checkpoint began
	want    atomic.Uint64 // an fsync is requested once this record number is applied; 0 if none is

	calls // measures how long each fsync in Run takes, including the writeback before it
}

// Dirtied counts n bytes that were written to the image, and wakes Run if an fsync may be due.
func (c *Checkpointer) Dirtied(n int64) {
	now := c.dirty.Add(n)
	if now == n || now >= checkpointBytes || c.want.Load() != 0 {
		clock.Signal(c.wake)
	}
}

// Ask requests an fsync once all records through seq are applied.
func (c *Checkpointer) Ask(seq record.Seq) {
	c.want.Store(uint64(seq))
	clock.Signal(c.wake)
}

// Run takes checkpoints until Close or a failed fsync.
func (c *Checkpointer) Run() {
	var due <-chan time.Time // nil while no timer runs
	var tried record.Seq     // the applied number at the last attempt
	for {
		late := false
		select {
		case <-c.quit:
			return
		case <-c.wake:
		case <-due:
			due = nil
			late = true
		}
		want := c.want.Load()
		asked := want != 0 && c.app.applied.Load() >= want
		switch {
		case asked, c.dirty.Load() >= checkpointBytes, late && c.dirty.Load() > 0:
			if asked {
				c.want.CompareAndSwap(want, 0)
			}
			applied := c.app.Applied()
			if applied == tried && c.img.InDoubt() {
				_ = c.app.resolveDoubts() // after an error the doubt stays, and the applier reports the cause when it gets there
			}
			tried = applied
			if err := c.take(asked); err != nil {
				c.v.Fail("image", err)
				return
			}
		case c.dirty.Load() > 0 && due == nil:
			due = time.After(checkpointEvery)
		}
	}
}

// take takes one checkpoint. Unless that is urgent, it first writes the image back in small steps.
func (c *Checkpointer) take(urgent bool) error {
	c.dirty.Store(0) // before the writeback, so that its duration does not make checkpoints rarer
	c.begin()
	defer c.end()
	if !urgent {
		if err := c.writeBack(); err != nil {
			return err
		}
	}
	return c.syncAndReport()
}

// writeBack sends scattered writes to the disk a few at a time, so that fsyncs of the journal can pass between them.
func (c *Checkpointer) writeBack() error {
	for step := 0; step < writeBackStepsMax && !c.hurried(); step++ {
		if more, err := c.img.WriteBackSome(); !more {
			return err
		}
	}
	return nil
}

// hurried reports whether the fsync must not be put off any longer.
func (c *Checkpointer) hurried() bool {
	select {
	case <-c.quit:
		return true
	default:
		return c.want.Load() != 0 || c.dirty.Load() >= writeBackLagBytes || c.Waits() >= writeBackTimeMax
	}
}

// Sync fsyncs the image, and reports to the volume the record number through which the image is now durable. While
// the image is in doubt (see image.Image.InDoubt), it reports nothing, and Run tries again later.
func (c *Checkpointer) Sync() error {
	c.dirty.Store(0)
	return c.syncAndReport()
}

func (c *Checkpointer) syncAndReport() error {
	resets := c.v.JournalResets()
	seq := c.app.Applied()
	inDoubt := c.img.InDoubt()
	if err := c.img.Sync(); err != nil {
		return err
	}
	c.app.syncChangeRecord()
	if inDoubt {
		c.Dirtied(1)
		return nil
	}
	c.v.Synced(resets, seq, c.sampler.Take())
	return nil
}

// Close ends Run.
func (c *Checkpointer) Close() { close(c.quit) }
