package uploader

import (
	"context"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
)

// Comes from: the archiver's rounds. Does: lets only a few volumes at a time do costly work. The others do not block,
// because their rounds must go on uploading. Goes to: the next round of a volume that has waited.

// slotQueue counts the taken slots of one kind, and queues the jobs that have found none free. Projects take turns.
type slotQueue struct {
	mu       sync.Mutex // guards the fields below
	taken    int
	waiting  []*jobs.Job          // oldest first
	queued   map[*jobs.Job]string // the team of each job in waiting
	turns    int                  // counts the slots that were ever taken
	lastTurn map[string]int       // by team
}

// take reports whether job gets one of limit slots. If so, the caller must call release. If not, offer wakes job later.
func (q *slotQueue) take(job *jobs.Job, team string, limit int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.queued == nil {
		q.queued, q.lastTurn = map[*jobs.Job]string{}, map[string]int{}
	}
	if q.taken < limit && (len(q.waiting) == 0 || q.lastTurn[team] <= q.lastTurn[q.queued[q.nextLocked()]]) {
		q.taken++
		q.turns++
		q.lastTurn[team] = q.turns
		return true
	}
	if _, waits := q.queued[job]; !waits {
		q.waiting = append(q.waiting, job)
	}
	q.queued[job] = team
	return false
}

// nextLocked returns the oldest waiting job of the team whose last turn is longest ago. There must be one.
func (q *slotQueue) nextLocked() *jobs.Job {
	return slices.MinFunc(q.waiting, func(a, b *jobs.Job) int { return q.lastTurn[q.queued[a]] - q.lastTurn[q.queued[b]] })
}

func (q *slotQueue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.taken--
}

// offer wakes the job whose turn it is, if one of limit slots is free.
func (q *slotQueue) offer(limit int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.taken >= limit || len(q.waiting) == 0 {
		return
	}
	next := q.nextLocked()
	q.waiting = slices.DeleteFunc(q.waiting, func(j *jobs.Job) bool { return j == next })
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

// team returns the project whose turns the volume uses.
func (a *Archiver) team() string { return a.host.Service.metadata().TeamOf(a.v.Name()) }

// acquire waits for one of the sendersMax slots in which a volume may send records or audit the archive. Only that many
// volumes of one team queue for the slots, so that another team never waits behind hundreds.
func (s *Service) acquire(ctx context.Context, team string) (release func(), err error) {
	found, _ := s.teamSends.LoadOrStore(team, make(chan struct{}, sendersMax))
	own := found.(chan struct{})
	if err := clock.Take(ctx, own); err != nil {
		return nil, err
	}
	if err := clock.Take(ctx, s.sends); err != nil {
		<-own
		return nil, err
	}
	return func() {
		<-s.sends
		<-own
	}, nil
}
