// Package reads queues a volume's reads. A read first waits for a commit number obtained after it began, then
// for the image to reach that number. Times are measured since boot.
package reads

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Queue holds reads by their ids. Its zero value is empty.
type Queue struct {
	round   uint64   // the newest
	asked   []uint64 // reads of the round that was sent to the master
	at      time.Duration
	next    []uint64 // reads that wait for the next round
	granted []grant  // ascending by commit: may read when it is applied
}

type grant struct {
	commit record.Seq
	reads  []uint64
}

// Add queues a read for the next round.
func (q *Queue) Add(id uint64) { q.next = append(q.next, id) }

// Wait reports whether reads wait for the next round.
func (q *Queue) Wait() bool { return len(q.next) > 0 }

// Asked returns the outstanding round, or 0.
func (q *Queue) Asked() uint64 {
	if len(q.asked) == 0 {
		return 0
	}
	return q.round
}

// Ask starts a round with all queued reads.
func (q *Queue) Ask(now time.Duration) (round uint64) {
	q.round++
	q.asked = q.next
	q.next = nil
	q.at = now
	return q.round
}

// Answer makes the outstanding round's reads wait for commit to be applied.
func (q *Queue) Answer(commit record.Seq) {
	q.granted = append(q.granted, grant{commit, q.asked})
	q.asked = nil
}

// Grant makes all queued reads wait for commit to be applied. A master uses it instead of a round.
func (q *Queue) Grant(commit record.Seq) {
	q.granted = append(q.granted, grant{commit, q.next})
	q.next = nil
}

// Apply removes and returns the reads that may proceed.
func (q *Queue) Apply(applied record.Seq) (list []uint64) {
	for len(q.granted) > 0 && q.granted[0].commit <= applied {
		list = append(list, q.granted[0].reads...)
		q.granted = q.granted[1:]
	}
	return list
}

// Lost requeues the reads of the outstanding round.
func (q *Queue) Lost() {
	q.next = append(q.asked, q.next...)
	q.asked = nil
	q.round++
}

// Late calls Lost if the round has been outstanding for most or longer.
func (q *Queue) Late(now, most time.Duration) {
	if len(q.asked) > 0 && now-q.at >= most {
		q.Lost()
	}
}

// Restart requeues all reads, including granted ones. The next master may abandon their commit number, and
// they would block all later reads.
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
