package apply

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the loop, Effects.Stores. Does: hands each batch to the journal, in order.
// Goes to: the committer, which waits for its fsync.
//
// A batch that finds the disk full waits in memory, as do all later ones, and is retried every round. It is
// not acknowledged, so writes block as they do for a missing server. Any other error is final.
//
// Rejected: holding writes back while a batch is fsynced, or limiting the batches in flight. The batches got no
// larger.

const (
	// storesMax bounds the journal batches under way. Beyond it the volume's loop
	// waits for the disk.
	storesMax = 512
	// backlogMax bounds the batches of a volume that wait in memory for space on
	// the journal's disk, in bytes. Beyond it the volume fails on this server.
	backlogMax = 256 << 20
)

// Writer writes a volume's batches to its journal. All methods but Run must be called from the volume's loop.
type Writer struct {
	committer
	log        func() *journal.Log
	wall       func() time.Time
	reflinks   func() bool
	stalls     func() *StallWatch
	pending    backlog
	checkpoint record.Seq // the last checkpoint written to the journal
	dead       bool       // a write has failed, and another batch would leave a hole in the journal
}

// backlog holds the batches that wait for space.
type backlog struct {
	list  []saved.Store
	bytes int64
}

// WriterOptions configures a Writer.
type WriterOptions struct {
	Log   func() *journal.Log // must return a log by the first batch
	Saved *saved.Start        // the journal's state at startup
	Clock func() replica.Time
	Wall  func() time.Time
	Took  func(time.Duration) // receives each batch's commit latency
	// Reflinks, if not nil, reports whether the image reflinks payloads from the journal.
	Reflinks func() bool
	// Stalls, if not nil, returns the watch of the log's journal.
	Stalls func() *StallWatch
	// Synced, if not nil, gets the state in a durable batch, and the log's end after that batch. The batch is reported
	// only after Synced has returned nil.
	Synced func(state *saved.Store, last record.Pos) error
}

// NewWriter returns a Writer. The caller must start Run.
func NewWriter(v Journaled, o WriterOptions) *Writer {
	hard := &o.Saved.Hard
	return &Writer{
		log: o.Log, wall: o.Wall, reflinks: o.Reflinks, stalls: o.Stalls, checkpoint: hard.Checkpoint,
		committer: committer{
			v: v, clock: o.Clock, took: o.Took, synced: o.Synced, queue: make(chan storing, storesMax),
			at: datadir.HighWaterMark{Durable: o.Saved.Last, Following: hard.Following, Promised: hard.Promised},
		},
	}
}

// Dead reports whether the writer has failed and accepts no more batches.
func (w *Writer) Dead() bool { return w.dead }

// Fail marks the writer as dead, and returns err with the batch's details.
func (w *Writer) Fail(s *saved.Store, err error) error {
	w.dead = true
	w.pending = backlog{}
	return fmt.Errorf("store batch %d of %d records: %w", s.ID, len(s.Records), err)
}

// Write submits a batch. If it returns full, this batch and all later ones are queued until Retry finds
// space. A non-nil failed is final.
func (w *Writer) Write(s *saved.Store) (full, failed error) {
	if len(w.pending.list) > 0 {
		return nil, w.postpone(s)
	}
	err := w.write(s)
	switch {
	case err == nil:
		return nil, nil
	case errors.Is(err, journal.ErrNoSpace):
		return err, w.postpone(s)
	}
	return nil, w.Fail(s, err)
}

func (w *Writer) write(s *saved.Store) error {
	log := w.log()
	// The batch is urgent, because records that have a number must be stored. Holding back writes that do not fit is
	// the job of the state machine, which knows every server's free space.
	b := journal.Batch{Records: s.Records, Meta: datadir.MetaOps(s), Reset: s.Reset, Urgent: true}
	b.Lend = w.reflinks != nil && w.reflinks()
	if s.Cut != nil {
		now := w.wall()
		b.Cut = &journal.Cut{After: *s.Cut, Quarantine: datadir.QuarantineID(now, log.Last().Seq), Reason: "another server's past was chosen", Time: now.UnixNano()}
	}
	var stalls *StallWatch
	if w.stalls != nil {
		stalls = w.stalls()
	}
	stalls.begin()
	p, err := log.Write(b)
	if err != nil {
		stalls.end()
		return err
	}
	next := storing{id: s.ID, pending: p, last: log.Last(), hard: s.Hard, at: w.clock(), stalls: stalls}
	if len(b.Meta) > 0 && w.synced != nil {
		next.state = &saved.Store{Reset: s.Reset, Hard: s.Hard, ClientMap: s.ClientMap, Memory: s.Memory}
	}
	w.queue <- next
	if s.Hard != nil {
		w.checkpoint = s.Hard.Checkpoint
	}
	return nil
}

// postpone queues a batch in memory until the disk has space. It fails the writer if the queue exceeds backlogMax.
func (w *Writer) postpone(s *saved.Store) (failed error) {
	w.pending.list = append(w.pending.list, *s)
	w.pending.bytes += size(s)
	if w.pending.bytes > backlogMax {
		return w.Fail(s, fmt.Errorf("%d bytes wait for space: %w", w.pending.bytes, journal.ErrNoSpace))
	}
	return nil
}

// size returns the bytes charged for a queued batch.
func size(s *saved.Store) int64 {
	n := int64(1024)
	for _, r := range s.Records {
		n += int64(len(r.Raw))
	}
	return n
}

// Retry writes the queued batches. found is true if this call emptied the backlog.
func (w *Writer) Retry() (found bool, failed error) {
	for len(w.pending.list) > 0 {
		s := &w.pending.list[0]
		err := w.write(s)
		if errors.Is(err, journal.ErrNoSpace) {
			return false, nil
		}
		if err != nil {
			return false, w.Fail(s, err)
		}
		w.pending.bytes -= size(s)
		w.pending.list[0] = saved.Store{}
		w.pending.list = w.pending.list[1:]
		found = len(w.pending.list) == 0
	}
	if found {
		w.pending = backlog{}
	}
	return found, nil
}

// Trim trims the journal through upto and returns the number that it used. While batches wait for space, it
// trims only through the stored checkpoint, which may free that space. If the range ends in damaged records,
// it returns a *journal.CorruptError. In both cases a later call trims the rest.
func (w *Writer) Trim(upto record.Seq) (trimmed record.Seq, err error) {
	if w.dead {
		return 0, nil
	}
	log := w.log()
	if len(w.pending.list) > 0 {
		if slices.ContainsFunc(w.pending.list, func(s saved.Store) bool { return s.Cut != nil || s.Reset != nil }) {
			return 0, nil // trim nothing: upto numbers the records as they will be after the queued truncation or reset
		}
		upto = min(upto, w.checkpoint, log.Last().Seq)
	}
	err = log.Trim(upto)
	if c := (*journal.CorruptError)(nil); err != nil && !errors.As(err, &c) {
		w.dead = true
		err = fmt.Errorf("trim through %d: %w", upto, err)
	}
	return upto, err
}

// Flush has done closed once the batches that the journal has accepted are reported as stored or failed.
func (w *Writer) Flush(done chan<- struct{}) { w.queue <- storing{flushed: done} }

// Close ends Run, once all that was written is durable or failed.
func (w *Writer) Close() { close(w.queue) }

// committer waits, in order, until each batch is fsynced, and reports it to the loop (Stored) and the high-water
// file. It is one goroutine a volume.
//
// While one fsync runs, the loop submits further batches, and the next fsync covers them all. Group commit
// needs no timer.
type committer struct {
	v      Journaled
	clock  func() replica.Time
	took   func(time.Duration)
	synced func(*saved.Store, record.Pos) error
	queue  chan storing          // closed by the loop, its only sender
	at     datadir.HighWaterMark // the durable position, for the high-water file
	lower  bool                  // the high-water mark may move back, because data was lost or is being resynced
}

// Journaled is the Writer's view of its volume. No method may block.
type Journaled interface {
	// Stored reports that a batch and all earlier ones are fsynced.
	Stored(id uint64)
	// SetHighWater records the journal's position in the high-water file. With lower, it may move back.
	SetHighWater(k datadir.HighWaterMark, lower bool)
	// Fail takes this server's copy of the volume out of service after a disk error. what names the failed part, and is
	// always "journal".
	Fail(what string, err error)
}

// storing is a batch that awaits its fsync.
type storing struct {
	id      uint64
	pending *journal.Pending
	last    record.Pos   // the journal's end after the batch
	hard    *saved.Hard  // nil unless the batch carries the hard state
	at      replica.Time // when the batch was passed to the journal
	state   *saved.Store // for WriterOptions.Synced, or nil
	stalls  *StallWatch
	flushed chan<- struct{} // if set, this is no batch; see Writer.Flush
}

// Run ends when queue is closed and everything in it is durable or failed.
func (c *committer) Run() {
	failed := false
	for s := range c.queue {
		if s.flushed != nil {
			close(s.flushed)
			continue
		}
		if failed {
			s.stalls.end()
			continue
		}
		err := s.pending.Wait()
		s.stalls.end()
		if err == nil && s.state != nil {
			err = c.synced(s.state, s.last)
		}
		if err != nil {
			// A failed fsync is final, since a retry proves nothing. No later batch may be reported as
			// durable.
			failed = true
			c.v.Fail("journal", err)
			continue
		}
		c.took(c.clock().Sub(s.at))
		c.at.Durable = s.last
		if s.hard != nil {
			c.at.Following = s.hard.Following
			c.at.Promised = s.hard.Promised
			c.lower = s.hard.Resync != nil || s.hard.DistrustReason != "" && !s.hard.AwaitsItsData()
		}
		c.v.SetHighWater(c.at, c.lower)
		c.v.Stored(s.id)
	}
}
