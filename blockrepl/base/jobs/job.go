package jobs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Kind says when the steps of a job run.
type Kind struct {
	Name string // as the operator reads it
	// Routine marks housekeeping, which the operator normally sees only while it fails or hangs.
	Routine bool
	// Every is the interval between steps; 0 means that the job rests until it is woken. Steps fall on its multiples,
	// so that an idle server wakes once for many jobs.
	Every time.Duration
	// Gap is the least time between two steps, so that a burst of wake-ups costs one.
	Gap time.Duration
	// Retry is the pause after a failure. Without it, a failure changes nothing about the next step.
	Retry backoff.Policy
	// Warn is logged at the first of several failures, unless it is "".
	Warn string
	// Limit bounds the steps of this Name that the server runs at a time, unless it is nil. It must take no lock. If it
	// grows, the owner calls Runner.Readmit.
	Limit func() int
	// Offered means that only Offer starts a step, because the owner must check first that it is still due.
	Offered bool
	// Then is the job that makes the offers, or nil. It is woken after each step, and when a pause ends that has
	// refused an offer.
	Then *Job
	// Describe completes the job's line in the list, unless it is nil. It must not wait for a disk or a peer.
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
	r    *Runner
	kind Kind
	line *line

	step    Step
	urgency int
	timer   *time.Timer
	at      time.Time // of the next step; zero if none is planned
	gapEnd  time.Time
	retryAt time.Time     // the end of the pause after the last step
	pause   time.Duration // as Pause has set it during this step
	queued  bool          // it waits in its line
	running bool
	ended   bool // End was called
	began   time.Time

	failures int   // in a row
	err      error // of the last step
	shown
}

// Add returns a new job. Its first step runs when it is woken, or after k.Every.
func (r *Runner) Add(k Kind, step Step) *Job {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lines[k.Name] == nil {
		r.lines[k.Name] = new(line)
	}
	j := &Job{r: r, kind: k, line: r.lines[k.Name], step: step}
	r.jobs = append(r.jobs, j)
	if k.Every > 0 {
		j.planLocked(time.Now().Add(j.untilBeat()))
	}
	return j
}

func (j *Job) untilBeat() time.Duration { return j.kind.Every - time.Since(j.r.began)%j.kind.Every }

// Wake asks for a step at once, or after the one that is running. It cuts a pause short, but not the Gap.
func (j *Job) Wake() { j.WakeIn(0) }

// WakeIn asks for a step after d at the latest. For an Offered job it only shortens the pause.
func (j *Job) WakeIn(d time.Duration) {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	j.wakeLocked(time.Now().Add(d))
}

func (j *Job) wakeLocked(at time.Time) {
	if at.Before(j.retryAt) {
		j.retryAt = at
	}
	if !j.kind.Offered && !j.queued {
		j.planLocked(at)
	}
}

// Offer starts a step, unless one is under way or the job pauses; it reports which. step replaces the job's, also one
// that waits for its turn, unless it is nil.
// Under a Limit the highest urgency goes first, and among equals the earliest offer.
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

// Pause is called by a step. It sets the time until the next one, in the place of Every and Retry.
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
	j.running = j.running && j.step != nil // the work of Begin has no step to wait for
	if !j.running {
		j.removeLocked()
	}
}

// State describes the steps of a job.
type State struct {
	Busy     bool      // a step runs, or waits for its turn
	Next     time.Time // from when on Offer can start a step; zero before the first
	Failures int       // in a row
	Err      error     // of the last step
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

// planLocked plans a step, unless an earlier one is planned.
func (j *Job) planLocked(at time.Time) {
	if j.at.IsZero() || at.Before(j.at) {
		j.at = at
		j.advanceLocked()
	}
}

func (j *Job) unplanLocked() {
	if j.queued {
		j.line.waiting = slices.DeleteFunc(j.line.waiting, func(o *Job) bool { return o == j })
	}
	if j.timer != nil {
		j.timer.Stop()
	}
	j.at = time.Time{}
	j.queued = false
}

// advanceLocked puts the job in its line if its time has come, and otherwise sets the timer.
func (j *Job) advanceLocked() {
	if j.at.IsZero() || j.running || j.queued || j.ended || !j.r.started || j.r.ctx.Err() != nil {
		return
	}
	switch wait := max(time.Until(j.at), time.Until(j.gapEnd)); {
	case wait <= 0:
		j.unplanLocked()
		j.line.waiting = append(j.line.waiting, j)
		j.queued = true
		j.line.admitLocked()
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

// finish notes the outcome of a step, and plans the next. It returns the failures in a row.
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
	j.line.running--
	j.line.admitLocked()
	if j.ended {
		j.removeLocked()
	} else if pause > 0 && !j.kind.Offered {
		j.planLocked(j.retryAt)
	}
	j.advanceLocked() // it may have been woken meanwhile
	return j.failures
}
