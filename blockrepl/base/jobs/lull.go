package jobs

import (
	"slices"
	"time"
)

// A lull is a time in which all volumes of a server rest. Jobs that look at each volume then run less often, so that an
// idle server costs about the same with any number of volumes.

// LullPauseMax bounds a pause that a lull has lengthened.
const LullPauseMax = 30 * time.Second

// Lull lengthens pauses by factor from now on. A factor of 1 ends the lull, and wakes the jobs that doze.
func (s *shared) Lull(factor int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lull = factor
	if factor > 1 {
		return
	}
	for _, j := range s.dozing {
		j.wakeLocked(time.Now())
	}
	s.dozing = nil
}

// InLull returns d, lengthened if a lull is in effect.
func (s *shared) InLull(d time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Lengthen(d, s.lull)
}

// Lengthen multiplies d by factor, up to LullPauseMax.
func Lengthen(d time.Duration, factor int) time.Duration {
	return max(d, min(d*time.Duration(factor), LullPauseMax))
}

// Doze is called by a step of a standing job that has found nothing to do. In a lull the next step comes later than
// Kind.Every says, or when the lull ends.
func (j *Job) Doze() {
	j.r.mu.Lock()
	defer j.r.mu.Unlock()
	if j.r.lull <= 1 {
		return
	}
	j.pause = Lengthen(j.kind.Every, j.r.lull)
	if !slices.Contains(j.r.dozing, j) {
		j.r.dozing = append(j.r.dozing, j)
	}
}
