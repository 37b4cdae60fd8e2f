package jobs

import (
	"slices"
	"time"
)

// A server is idle while all its volumes are quiescent (unused, with their timers stopped). Jobs that look at each
// volume then run less often, by the idle factor, so that an idle server costs about the same with any number of
// volumes.

// IdlePauseMax is the longest pause to which the idle factor lengthens a job's interval.
const IdlePauseMax = 30 * time.Second

// SetIdleFactor sets the factor by which idle jobs lengthen their pauses from now on. A factor of 1 means that the
// server is no longer idle, and wakes the jobs that have called MarkIdle.
func (s *shared) SetIdleFactor(factor int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idleFactor = factor
	if factor > 1 {
		return
	}
	for _, j := range s.idleJobs {
		j.wakeLocked(time.Now())
	}
	s.idleJobs = nil
}

// IdlePause returns d multiplied by the current idle factor, up to IdlePauseMax. It returns d unless the server is
// idle.
func (s *shared) IdlePause(d time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Lengthen(d, s.idleFactor)
}

// Lengthen multiplies d by factor, up to IdlePauseMax.
func Lengthen(d time.Duration, factor int) time.Duration {
	return max(d, min(d*time.Duration(factor), IdlePauseMax))
}

// MarkIdle is called by a step of a periodic job that has found nothing to do. If the server is idle, the next step
// comes after Kind.Every times the idle factor, or as soon as the server is no longer idle.
func (j *Job) MarkIdle() {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	if j.r.idleFactor <= 1 {
		return
	}
	j.pause = Lengthen(j.kind.Every, j.r.idleFactor)
	if !slices.Contains(j.r.idleJobs, j) {
		j.r.idleJobs = append(j.r.idleJobs, j)
	}
}
