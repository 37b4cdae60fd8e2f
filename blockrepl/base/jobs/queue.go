package jobs

import (
	"context"
	"maps"
	"time"
)

// Due is a job that a Queue should have.
type Due struct {
	Key            string // identifies the subject, which has one step at a time; of equal keys the last counts
	Volume, Detail string // for the list
	// Cause is any comparable value. When it changes, the job begins anew, without its failures.
	Cause any
	After time.Duration // how long it must be due before its first step
	Step  func(context.Context, *Job) error
}

// queue is the state of Runner.Queue. It belongs to the steps of kind.Then.
type queue struct {
	r     *Runner
	kind  Kind
	items map[string]item // by Due.Key
}

type item struct {
	*Job
	cause any
}

// Queue keeps a job of kind k for each subject that due returns, and returns the job that calls due. That runs as
// look says, after each step, and when a pause ends. So a step starts only if it has just been found due.
func (r *Runner) Queue(look, k Kind, due func() []Due) *Job {
	q := &queue{r: r, kind: k, items: map[string]item{}}
	q.kind.Offered = true
	q.kind.Then = r.Add(look, func(context.Context) error {
		q.keep(due())
		return nil
	})
	return q.kind.Then
}

// keep offers the jobs that are due, and ends the others once their steps have returned.
func (q *queue) keep(list []Due) {
	wanted := map[string]*Due{}
	for i := range list {
		wanted[list[i].Key] = &list[i]
	}
	for i, d := range list {
		if wanted[d.Key] != &list[i] {
			continue
		}
		it, known := q.items[d.Key]
		if known && it.cause != d.Cause && it.endIfIdle() {
			known = false
		}
		if !known {
			it = item{q.r.Add(q.kind, nil), d.Cause}
			it.delay(d.After)
			q.items[d.Key] = it
		}
		it.About(d.Volume, d.Detail)
		it.Offer(0, func(ctx context.Context) error { return d.Step(ctx, it.Job) })
	}
	maps.DeleteFunc(q.items, func(key string, it item) bool { return wanted[key] == nil && it.endIfIdle() })
}

func (j *Job) delay(d time.Duration) {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.retryAt = time.Now().Add(d)
}

// endIfIdle is End unless a step is running; it reports which.
func (j *Job) endIfIdle() bool {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	if !j.running {
		j.unplanLocked()
		j.removeLocked()
	}
	return !j.running
}
