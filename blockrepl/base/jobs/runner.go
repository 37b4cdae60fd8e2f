// Package jobs runs the background work of a server, and lists it.
//
// A job is a function that the runner calls repeatedly; each call is a step. The runner provides what every loop would
// otherwise write for itself: the timer, the wake-up, the back-off, the limit and order within a kind, the progress and
// the last error. The idea is that of CockroachDB's baseQueue.
//
//	Runner.Add     a standing job: it runs at intervals, when it is woken, and again after a failure
//	Runner.Queue   one job for each piece of work that a function finds due
//	Runner.Begin   work that a command does in its own goroutine; it is only listed
//
// Each step has its own goroutine, so a step that hangs delays only the jobs that share its Limit. Between steps a job
// has no goroutine, and no timer unless a step is planned. The order in which steps start never depends on map iteration.
//
//	runner.go  Runner: the lifetime of jobs, and the limits
//	job.go     Kind and Job: when a step runs
//	queue.go   Queue
//	idle.go    longer pauses while all volumes are quiescent
//	list.go    progress, and the list for the operator
package jobs

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

// Runner holds jobs that start and stop together. It is safe for concurrent use, and only Stop blocks.
type Runner struct {
	*shared
	volume func() string // names the volume to which all the jobs belong; nil if there is none
	log    *slog.Logger
	ctx    context.Context
	cancel context.CancelFunc // called under mu, so that no goroutine starts while Stop waits
	active sync.WaitGroup

	started bool
	jobs    []*Job // oldest first
}

// shared is the state that the Runners of one server have in common.
type shared struct {
	began time.Time

	mu         sync.Mutex // guards the fields below, and the mutable ones of all Runners and Jobs
	runners    []*Runner
	runQueues  map[string]*runQueue // by Kind.Name
	idleFactor int                  // multiplies the pauses of idle jobs; at most 1 unless the server is idle
	idleJobs   []*Job
}

// runQueue counts the running jobs of one kind, and queues those that wait because of Kind.Limit.
type runQueue struct {
	running int
	waiting []*Job // oldest first
}

// New returns the first Runner of a server.
func New(log *slog.Logger) *Runner {
	return (&shared{began: time.Now(), runQueues: map[string]*runQueue{}}).Part(nil, log)
}

// Part returns another Runner of the same server. The new Runner shares the limits and the list of jobs, but starts and
// stops by itself. If volume is not nil, it returns the name of the volume to which all the Runner's jobs belong, and
// must not block.
func (s *shared) Part(volume func() string, log *slog.Logger) *Runner {
	r := &Runner{shared: s, volume: volume, log: log}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Start begins to run and list the jobs. Jobs may be added and woken before Start.
func (r *Runner) Start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runners = append(r.runners, r)
	r.started = true
	for _, j := range r.jobs {
		j.advanceLocked()
	}
}

// Context returns the context that the steps get. Cancel and Stop cancel it.
func (r *Runner) Context() context.Context { return r.ctx }

// Go runs f in a goroutine that Stop waits for. It is for short work that is neither repeated nor listed. It returns
// false after Cancel.
func (r *Runner) Go(f func(context.Context)) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil {
		return false
	}
	r.active.Go(func() { f(r.ctx) })
	return true
}

// Cancel cancels the running steps, and prevents further ones.
func (r *Runner) Cancel() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancel()
	for _, j := range r.jobs {
		j.unplanLocked()
	}
}

// Stop calls Cancel, and waits for the running steps to return. While it waits, List still shows those steps.
func (r *Runner) Stop() {
	r.Cancel()
	r.active.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runners = slices.DeleteFunc(r.runners, func(o *Runner) bool { return o == r })
}

// Readmit starts the steps for which a raised Kind.Limit has made room.
func (r *Runner) Readmit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(r.runQueues)) {
		r.runQueues[name].admitLocked()
	}
}

// admitLocked starts waiting jobs, the most urgent first, until Kind.Limit is reached.
func (l *runQueue) admitLocked() {
	for len(l.waiting) > 0 {
		// MaxFunc returns the oldest of equally urgent jobs.
		j := slices.MaxFunc(l.waiting, func(a, b *Job) int { return cmp.Compare(a.urgency, b.urgency) })
		if j.kind.Limit != nil && l.running >= j.kind.Limit() {
			return
		}
		l.waiting = slices.DeleteFunc(l.waiting, func(o *Job) bool { return o == j })
		l.running++
		j.startLocked()
	}
}
