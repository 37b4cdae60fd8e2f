package uploader

import (
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
)

// Comes from: the archiver's rounds. Does: lets only a few volumes at a time do costly work. The others do not block,
// because their rounds must go on uploading. Goes to: the next round of a volume that has waited.

// slotQueue counts the taken slots of one kind, and queues the jobs that have found none free.
type slotQueue struct {
	mu      sync.Mutex // guards the fields below
	taken   int
	waiting []*jobs.Job        // oldest first
	queued  map[*jobs.Job]bool // the jobs in waiting, so that each is there once
}

// take reports whether job gets one of limit slots. If so, the caller must call release. If not, offer wakes job later.
func (q *slotQueue) take(job *jobs.Job, limit int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.taken < limit {
		q.taken++
		return true
	}
	if q.queued == nil {
		q.queued = map[*jobs.Job]bool{}
	}
	if !q.queued[job] {
		q.queued[job] = true
		q.waiting = append(q.waiting, job)
	}
	return false
}

func (q *slotQueue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.taken--
}

// offer wakes the job that has waited longest, if one of limit slots is free.
func (q *slotQueue) offer(limit int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.taken >= limit || len(q.waiting) == 0 {
		return
	}
	next := q.waiting[0]
	q.waiting = q.waiting[1:]
	delete(q.queued, next)
	next.Wake()
}

// baseSlotsMax lets one volume at a time check whether its base (full backup) is still due, and only while the server is
// copying no base. That check needs an audit, which all waiting volumes would otherwise repeat in every round.
func (s *Service) baseSlotsMax() int { return cap(s.bases) - len(s.bases) }

// offerSlots wakes the volumes whose turn has come. Every round calls it at its end.
func (s *Service) offerSlots() {
	s.baseSlots.offer(s.baseSlotsMax())
	s.demandSlots.offer(demandSlotsMax)
}
