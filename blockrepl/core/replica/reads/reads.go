// Package reads queues a volume's reads. A read first waits for a commit number obtained after it began, then
// for the image to reach that number. Times are measured since boot.
package reads

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Queue holds the ids of waiting reads. They get their commit number in batches, called rounds: a slave asks the master,
// and a master waits for its lease. The zero value is an empty queue.
type Queue struct {
	round   uint64        // the id of the newest round
	asked   []uint64      // reads of the outstanding round
	at      time.Duration // when that round began
	lastAt  time.Duration // when it was last asked for
	next    []uint64      // reads that wait for the next round
	granted []grant       // reads that have a commit number and wait until it is applied; ascending
}

type grant struct {
	commit record.Seq
	reads  []uint64
}

// Add queues a read for the next round.
func (q *Queue) Add(id uint64) { q.next = append(q.next, id) }

// Asked returns the id of the round that the master has not answered yet, or 0.
func (q *Queue) Asked() uint64 {
	if len(q.asked) == 0 {
		return 0
	}
	return q.round
}

// Ask moves all queued reads into a new round, unless one is outstanding. It reports whether one is outstanding then.
func (q *Queue) Ask(now time.Duration) bool {
	if len(q.asked) == 0 && len(q.next) > 0 {
		q.round++
		q.asked = q.next
		q.next = nil
		q.at = now
		q.lastAt = now
	}
	return len(q.asked) > 0
}

// AskedAt returns a time at which all reads of the outstanding round had begun.
func (q *Queue) AskedAt() time.Duration { return q.at }

// Answer records the master's answer to the outstanding round. The round's reads then wait until the image has reached
// record commit.
func (q *Queue) Answer(commit record.Seq) {
	q.granted = append(q.granted, grant{commit, q.asked})
	q.asked = nil
}

// Apply removes and returns the reads that may proceed now that the image has reached record applied.
func (q *Queue) Apply(applied record.Seq) (list []uint64) {
	for len(q.granted) > 0 && q.granted[0].commit <= applied {
		list = append(list, q.granted[0].reads...)
		q.granted = q.granted[1:]
	}
	return list
}

// Lost gives up on the master's answer to the outstanding round, and queues the round's reads for the next one.
func (q *Queue) Lost() {
	q.next = append(q.asked, q.next...)
	q.asked = nil
	q.round++
}

// Late reports whether the caller must ask for the outstanding round again, because the last request has had no answer for
// the duration most.
func (q *Queue) Late(now, most time.Duration) bool {
	late := len(q.asked) > 0 && now-q.lastAt >= most
	if late {
		q.lastAt = now
	}
	return late
}

// Restart requeues all reads, even those that already have a commit number. The next master may never reach that
// number, and those reads would then block all later ones.
func (q *Queue) Restart() {
	for _, g := range q.granted {
		q.next = append(q.next, g.reads...)
	}
	q.granted = nil
	q.Lost()
}

// Next returns the lowest number that a granted read waits for, and the total number of reads.
func (q *Queue) Next() (commit record.Seq, n int) {
	n = len(q.asked) + len(q.next)
	for _, g := range q.granted {
		n += len(g.reads)
	}
	if len(q.granted) > 0 {
		commit = q.granted[0].commit
	}
	return commit, n
}
