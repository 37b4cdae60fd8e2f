package apply

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/saved"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's loop, which has handed batches to the journal in
// order. Does: waits, in that order, until each is fsynced.
// Goes to: the loop (Stored) and the marks file. One goroutine a volume.
//
// While one fsync runs, the loop submits further batches, and the next fsync covers them all. Group commit
// needs no timer.
type committer struct {
	v     Journaled
	clock func() replica.Time
	took  func(time.Duration)
	queue chan storing // closed by the loop, its only sender
	at    datadir.Mark // the durable position, for the marks file
	lower bool         // the mark may move back, because data was lost or is being resynced
}

// Journaled is the Writer's view of its volume. No method may block.
type Journaled interface {
	// Stored reports that a batch and all earlier ones are fsynced.
	Stored(id uint64)
	// Mark records the journal's position in the marks file. With lower, it may move back.
	Mark(k datadir.Mark, lower bool)
	// Fail fails the volume on this server. what is "journal".
	Fail(what string, err error)
}

// storing is a batch that awaits its fsync.
type storing struct {
	id      uint64
	pending *journal.Pending
	last    record.Pos   // the journal's end after the batch
	hard    *saved.Hard  // when the batch carries it
	at      replica.Time // when the journal got it
}

// Run ends when queue is closed and everything in it is durable or failed.
func (c *committer) Run() {
	failed := false
	for s := range c.queue {
		if failed {
			continue
		}
		if err := s.pending.Wait(); err != nil {
			// A failed fsync is final, since a retry proves nothing. No later batch may be reported as
			// durable.
			failed = true
			c.v.Fail("journal", err)
			continue
		}
		c.took(c.clock().Sub(s.at))
		c.at.Durable = s.last
		if s.hard != nil {
			c.at.Following, c.at.Promised = s.hard.Following, s.hard.Promised
			c.lower = s.hard.Resync != nil || s.hard.Forgot != ""
		}
		c.v.Mark(c.at, c.lower)
		c.v.Stored(s.id)
	}
}
