package jobs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
)

// Kind names a job and says when its steps run. A step is one run of the job's function.
type Kind struct {
	Name string // shown to the operator in the list of jobs
	// Routine marks housekeeping, which the operator normally sees only while it fails or hangs.
	Routine bool
	// Every is the interval between steps; 0 means that the job runs only when it is woken. Steps start at multiples of
	// Every, so that an idle server wakes once for many jobs.
	Every time.Duration
	// Gap is the least time between two steps, so that a burst of wake-ups causes only one step.
	Gap time.Duration
	// Retry sets the pause after a failed step. If it is zero, the next step is scheduled as after a success.
	Retry backoff.Policy
	// Warn is the warning that is logged for the first failure in a row of failures. "" logs nothing.
	Warn string
	// Limit returns how many jobs with this Name the server may run at once; nil means no limit. It must take no lock.
	// When the limit grows, the job's owner must call Runner.Readmit.
	Limit func() int
	// Offered means that only Job.Offer starts a step, never a timer or Wake, because the job's owner must first check
	// that the work is still needed.
	Offered bool
	// Then is the job that calls Offer on this job, or nil. It is woken after each step of this job. If this job
	// refuses an offer during a pause, Then is also woken when the pause ends.
	Then *Job
	// Describe adds details to the job's entry in Runner.List; it may be nil. It must not wait for a disk or a peer.
	Describe func(*client.Job)
}

// AtMost returns a constant Kind.Limit.
func AtMost(steps int) func() int { return func() int { return steps } }

// Steady returns a Kind.Retry that does not grow, for a step that is cheap and must soon succeed.
func Steady(pause time.Duration) backoff.Policy { return backoff.Between(pause, pause) }

// Step does a job's work once. The steps of one job never overlap. The context is that of the Runner.
type Step func(context.Context) error

// Job is one piece of background work. Its methods are safe for concurrent use, and do not block.
type Job struct {
	r        *Runner
	kind     Kind
	runQueue *runQueue

	step    Step
	urgency int
	timer   *time.Timer
	at      time.Time // when the next step is planned; zero if none is
	gapEnd  time.Time
	retryAt time.Time     // when the pause after the last step ends
	pause   time.Duration // the wait before the next step, if the running step has set it with Pause or MarkIdle
	queued  bool          // the job is in runQueue.waiting
	running bool
	ended   bool // End was called
	began   time.Time

	failures int   // consecutive failed steps
	err      error // the result of the last step
	listing
}

// Add returns a new job. Its first step runs when it is woken, or after k.Every.
func (r *Runner) Add(k Kind, step Step) *Job {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.runQueues[k.Name] == nil {
		r.runQueues[k.Name] = new(runQueue)
	}
	j := &Job{r: r, kind: k, runQueue: r.runQueues[k.Name], step: step}
	r.jobs = append(r.jobs, j)
	if k.Every > 0 {
		j.planLocked(time.Now().Add(j.untilBeat()))
	}
	return j
}

func (j *Job) untilBeat() time.Duration { return j.kind.Every - time.Since(j.r.began)%j.kind.Every }

// Wake asks for a step at once, or after the running step returns. It ends a pause early, but still respects Kind.Gap.
func (j *Job) Wake() { j.WakeIn(0) }

// WakeIn asks for a step after d at the latest. If Kind.Offered is set, it starts no step, and only shortens the pause
// during which Offer is refused.
func (j *Job) WakeIn(d time.Duration) {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.wakeLocked(time.Now().Add(d))
}

func (j *Job) wakeLocked(at time.Time) {
	j.retryAt = order.Earlier(j.retryAt, at)
	if !j.kind.Offered && !j.queued {
		j.planLocked(at)
	}
}

// Offer asks for a step now, and reports whether the job accepted. The job refuses while a step is running or queued,
// and during the pause after a step. A non-nil step replaces the job's function, even for a queued step, unless a step
// is running.
//
// Under a Kind.Limit the highest urgency goes first, and among equals the earliest offer.
func (j *Job) Offer(urgency int, step Step) (taken bool) {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.urgency = urgency
	if step != nil && !j.running {
		j.step = step
	}
	if j.running || j.queued {
		return false
	}
	if time.Now().Before(j.retryAt) {
		if j.kind.Then != nil {
			j.kind.Then.planLocked(j.retryAt)
		}
		return false
	}
	j.planLocked(time.Now())
	return true
}

// Pause is called by a running step to set the time until the next step. It overrides Kind.Every and Kind.Retry for
// this once.
func (j *Job) Pause(d time.Duration) {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.pause = max(d, 1)
}

// End removes the job. A running step continues, and stays in the list until it returns.
func (j *Job) End() {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.ended = true
	j.unplanLocked()
	j.running = j.running && j.step != nil // a job from Runner.Begin has no step to wait for
	if !j.running {
		j.removeLocked()
	}
}

// State describes the steps of a job.
type State struct {
	Busy     bool      // a step is running, or is queued behind Kind.Limit
	Next     time.Time // the earliest time at which Offer can start a step; zero before the first step
	Failures int       // consecutive failed steps
	Err      error     // the result of the last step
}

// Pausing reports whether the pause after the last step has not ended yet.
func (s State) Pausing() bool { return time.Now().Before(s.Next) }

// State returns the job's present state.
func (j *Job) State() State {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	return State{j.running || j.queued, j.retryAt, j.failures, j.err}
}

func (j *Job) removeLocked() {
	j.r.jobs = slices.DeleteFunc(j.r.jobs, func(o *Job) bool { return o == j })
}

// planLocked schedules the next step for the time at, unless an earlier step is already scheduled.
func (j *Job) planLocked(at time.Time) {
	if j.at.IsZero() || at.Before(j.at) {
		j.at = at
		j.advanceLocked()
	}
}

func (j *Job) unplanLocked() {
	if j.queued {
		j.runQueue.waiting = slices.DeleteFunc(j.runQueue.waiting, func(o *Job) bool { return o == j })
	}
	if j.timer != nil {
		j.timer.Stop()
	}
	j.at = time.Time{}
	j.queued = false
}

// advanceLocked queues the job to run if its next step is due, and otherwise sets the timer for that step.
func (j *Job) advanceLocked() {
	if j.at.IsZero() || j.running || j.queued || j.ended || !j.r.started || j.r.ctx.Err() != nil {
		return
	}
	switch wait := max(time.Until(j.at), time.Until(j.gapEnd)); {
	case wait <= 0:
		j.unplanLocked()
		j.runQueue.waiting = append(j.runQueue.waiting, j)
		j.queued = true
		j.runQueue.admitLocked()
	case j.timer == nil:
		j.timer = time.AfterFunc(wait, j.advance)
	default:
		j.timer.Reset(wait)
	}
}

func (j *Job) advance() {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.advanceLocked()
}

func (j *Job) startLocked() {
	step := j.step
	j.queued = false
	j.running = true
	j.began = time.Now()
	j.pause = 0
	j.r.active.Go(func() {
		err := step(j.r.ctx)
		if j.r.ctx.Err() != nil {
			err = nil // a canceled step has not failed
		}
		if j.finish(err) == 1 && j.kind.Warn != "" {
			j.r.log.Warn(j.kind.Warn, "err", err)
		}
		if j.kind.Then != nil {
			j.kind.Then.Wake()
		}
	})
}

// finish records the outcome of a step, and schedules the next step. It returns the number of consecutive failures.
func (j *Job) finish(err error) int {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.running = false
	j.err = err
	j.progress = progress{}
	pause := j.pause
	now := time.Now()
	if err == nil {
		j.failures = 0
	} else {
		j.failures++
		pause = cmp.Or(pause, j.kind.Retry.After(j.failures))
	}
	if pause == 0 && j.kind.Every > 0 {
		pause = j.untilBeat()
	}
	j.gapEnd, j.retryAt = now.Add(j.kind.Gap), now.Add(max(pause, j.kind.Gap))
	j.runQueue.running--
	j.runQueue.admitLocked()
	if j.ended {
		j.removeLocked()
	} else if pause > 0 && !j.kind.Offered {
		j.planLocked(j.retryAt)
	}
	j.advanceLocked() // the job may have been woken during the step
	return j.failures
}
