package jobs

import (
	"context"
	"maps"
	"time"
)

// Due describes one piece of work for which Runner.Queue should keep a job.
type Due struct {
	Key            string // identifies the job; if several have the same key, the last one counts
	Volume, Detail string // shown in the list of jobs
	// Cause is any comparable value that says why the work is due. When it changes, a new job replaces the old one, so
	// the back-off starts again.
	Cause any
	After time.Duration // how long the work must stay due before its first step
	Step  func(context.Context, *Job) error
}

// queue is the state of Runner.Queue. It needs no lock, because only the steps of the job kind.Then use it.
type queue struct {
	r     *Runner
	kind  Kind
	items map[string]item // by Due.Key
}

type item struct {
	*Job
	cause any
}

// Queue keeps one job of kind k for each piece of work that due returns. It returns the polling job, of kind look, that
// calls due. The polling job also runs after each step of the other jobs, and when one of their pauses ends. So a step
// starts only if due has just returned its work.
func (r *Runner) Queue(look, k Kind, due func() []Due) *Job {
	q := &queue{r: r, kind: k, items: map[string]item{}}
	q.kind.Offered = true
	q.kind.Then = r.Add(look, func(context.Context) error {
		q.keep(due())
		return nil
	})
	return q.kind.Then
}

// keep offers a step to the job of each entry in list, and creates the jobs that are missing. It removes the jobs that
// are no longer in list, once their steps have returned.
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

// endIfIdle removes the job unless a step is running, and reports whether it did.
func (j *Job) endIfIdle() bool {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	if !j.running {
		j.unplanLocked()
		j.removeLocked()
	}
	return !j.running
}
