package pacer

import "time"

// timeSlices decides when the requests of one volume's clients may start.
type timeSlices struct {
	inFlight int64
	window   window

	// After a stall, the requests in flight no longer count in inFlight, and neither do new ones until any request
	// completes. Otherwise a single hung request would keep every later time slice from ending.
	stalls  uint64
	stalled bool

	// These fields describe the current time slice. There is none if spent is 0.
	spent      int64 // the cost admitted in this time slice
	began      time.Duration
	progressAt time.Duration // when the slice began or a request last completed

	// These fields describe the pause after the previous time slice. There is none if pauseUntil is 0.
	took       time.Duration
	pauseUntil time.Duration
	latest     time.Duration // other busy loads cannot extend the pause beyond this time
}

// ticket holds what a gate must remember about an admitted request until the request is done.
type ticket struct {
	cost   int64 // 0 if the request started during a stall
	stalls uint64

	// These fields are set only for a copier's step.
	began  time.Duration
	filled int64 // how much of the window was in use when the step started; 0 if there was no limit
}

// start counts a request as in flight.
func (t *timeSlices) start(cost int64) ticket {
	if t.stalled {
		cost = 0
	}
	t.inFlight += cost
	return ticket{cost: cost, stalls: t.stalls}
}

// passesAtOnce reports whether a request may start at once, whatever the other volumes do. That holds during a stall, and
// while the volume stays within quietMax outside a time slice or pause.
func (t *timeSlices) passesAtOnce(cost int64) bool {
	return t.stalled || t.spent == 0 && t.pauseUntil == 0 && t.inFlight+cost <= quietMax
}

// admit returns 0 if a client's request may start now; the caller must then start it. Otherwise admit returns the time
// at which to ask again. The caller should also ask again when a time slice ends.
func (t *timeSlices) admit(now time.Duration, cost int64, n Neighbours) (again time.Duration) {
	if n.Writes == 0 {
		t.spent = 0
		t.pauseUntil = 0
		t.window = window{}
		return 0
	}
	if t.pauseUntil != 0 {
		// Extend the pause while another load is in its time slice, because overlapping slices would double the wait of
		// a quiet volume's write.
		if until := max(t.pauseUntil, min(n.busyAt+t.took, t.latest)); now < until {
			return until
		}
		t.pauseUntil = 0
	}
	if t.passesAtOnce(cost) {
		return 0
	}
	if t.spent == 0 {
		t.spent = t.inFlight
		t.began = now
		t.progressAt = now
	}
	switch {
	case t.inFlight == 0 || t.spent+cost <= t.window.size():
		t.spent += cost
	case now < t.progressAt+stalledAfter:
		return t.progressAt + stalledAfter
	default:
		*t = timeSlices{stalls: t.stalls + 1, stalled: true}
	}
	return 0
}

// done ends a request. When the last request of a time slice ends, done starts the pause. It uses now and n only during
// a time slice.
func (t *timeSlices) done(now time.Duration, k ticket, n Neighbours) {
	t.stalled = false
	if k.stalls == t.stalls {
		t.inFlight -= k.cost
	}
	t.progressAt = now
	if t.inFlight > 0 || t.spent == 0 {
		return
	}
	t.took = now - t.began
	if t.took < stalledAfter { // no pause after a stall, because it would only prolong a failover or a freeze
		t.window.learn(t.spent, t.took, timeSliceGoal)
		d := pauseAfterSlice(t.took, n)
		t.pauseUntil = now + d
		t.latest = now + d + min(max(d, t.took), pauseMax)
	}
	t.spent = 0
}

// pauseAfterSlice returns how long a busy volume pauses after a time slice that lasted for took. All busy loads
// together get half of the time, or more if the quiet volumes write too seldom to use their half.
func pauseAfterSlice(took time.Duration, n Neighbours) time.Duration {
	use := min(1, float64(n.Writes)*2*took.Seconds())
	return time.Duration(min(float64(took)*(2*float64(n.Busy)+1)*use, float64(max(pauseMax, took))))
}

// window is how much work one time slice may admit. It grows as long as that does not delay the other volumes: on fast
// servers, and where a time slice mostly waits for a distant peer.
type window struct {
	doublings  int
	fastest    time.Duration
	timeSlices int
}

func (w *window) size() int64 { return windowMin << w.doublings }

// learn doubles or halves the window after a time slice that admitted the cost spent and lasted for took. A slice
// should take no longer than goal.
func (w *window) learn(spent int64, took, goal time.Duration) {
	if spent <= w.size()/2 {
		return
	}
	w.timeSlices++
	if w.timeSlices == 1 || took < w.fastest {
		w.fastest = took
	}
	far := w.fastest >= slowRoundTrip
	switch {
	case w.timeSlices == relearnAfter:
		*w = window{}
	case took <= goal/2, far && took <= w.fastest*5/4:
		if w.size() < windowMax {
			w.doublings++
		}
	case took > goal && (!far || took > w.fastest*3/2):
		w.doublings = max(0, w.doublings-1)
	}
}
