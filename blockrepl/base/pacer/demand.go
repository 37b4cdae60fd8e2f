package pacer

import "time"

// demand measures how many requests the clients make while one copier leaves them alone. A client that sends each
// request as soon as the last one is answered is fast throughout a pause. A client that needs little catches up at the
// beginning of a pause, and then returns to its usual rate. So demand counts only the tail of each pause.
type demand struct {
	steps   int           // the copier's steps in flight, in all its stages
	at      time.Duration // when a step last began or ended, or the tail of a pause began
	totalAt int64         // crowd.requests at that time

	// The requests in the tails of the latest pauses, and the length of those tails.
	requests, seconds float64
}

// step records that the copier's steps in flight change by the given number. total is crowd.requests.
func (d *demand) step(now time.Duration, total int64, change int) {
	switch since := now - d.at; {
	case since > 2*owedMax: // the copier was idle or has stalled, so the clients may be others by now
		d.requests = 0
		d.seconds = 0
	case d.steps == 0 && since >= pauseTail/2:
		d.requests += float64(total - d.totalAt)
		d.seconds += since.Seconds()
	}
	if memory := tailsRemembered.Seconds(); d.seconds > memory {
		d.requests *= memory / d.seconds
		d.seconds = memory
	}
	d.steps += change
	d.at = now
	d.totalAt = total
}

// wait records that the copier must wait until the given time, and returns when it should ask again. The copier asks
// once more at the beginning of the pause's tail, so that the count can begin there.
func (d *demand) wait(now time.Duration, total int64, until time.Duration) (again time.Duration) {
	tail := until - pauseTail
	if now < tail {
		return tail
	}
	if d.steps == 0 && d.at < tail {
		d.at = now
		d.totalAt = total
	}
	return until
}

// perSecond returns the clients' undisturbed rate of requests. That is unknown until the copier has paused.
func (d *demand) perSecond() (rate float64, known bool) {
	if d.seconds == 0 {
		return 0, false
	}
	return d.requests / d.seconds, true
}
