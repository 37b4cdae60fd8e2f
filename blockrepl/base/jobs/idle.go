package jobs

import (
	"slices"
	"time"
)

// A lull is a time in which all volumes of a server rest. Jobs that look at each volume then run less often, so that an
// idle server costs about the same with any number of volumes.

// IdlePauseMax bounds a pause that a lull has lengthened.
const IdlePauseMax = 30 * time.Second

// SetIdleFactor lengthens pauses by factor from now on. A factor of 1 ends the lull, and wakes the jobs that doze.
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

// IdlePause returns d, lengthened if a lull is in effect.
func (s *shared) IdlePause(d time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Lengthen(d, s.idleFactor)
}

// Lengthen multiplies d by factor, up to IdlePauseMax.
func Lengthen(d time.Duration, factor int) time.Duration {
	return max(d, min(d*time.Duration(factor), IdlePauseMax))
}

// MarkIdle is called by a step of a standing job that has found nothing to do. In a lull the next step comes later than
// Kind.Every says, or when the lull ends.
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
