package pacer

import "time"

// timeSlices decides when the requests of one volume's clients may start.
type timeSlices struct {
	inFlight int64
	window   window

	// A stall writes off the requests in flight, and all further ones until any request is done. Otherwise a single
	// one that hangs would keep every later turn from ending.
	stalls  uint64
	stalled bool

	// The current turn, if spent is not 0.
	spent int64 // the cost that it has admitted
	began time.Duration
	moved time.Duration // its last completion

	// The rest after the previous turn, if pauseUntil is not 0.
	took       time.Duration
	pauseUntil time.Duration
	latest     time.Duration // other busy loads cannot extend the rest beyond this
}

// ticket is an admitted request.
type ticket struct {
	cost   int64 // 0 if it was written off from the start
	stalls uint64

	// For a copier's step.
	began  time.Duration
	filled int64 // the part of the window that was in flight with it; 0 if there was no limit
}

// start counts a request as in flight.
func (t *timeSlices) start(cost int64) ticket {
	if t.stalled {
		cost = 0
	}
	t.inFlight += cost
	return ticket{cost: cost, stalls: t.stalls}
}

// unhindered reports whether a request passes whatever the time and the neighbours.
func (t *timeSlices) unhindered(cost int64) bool {
	return t.stalled || t.spent == 0 && t.pauseUntil == 0 && t.inFlight+cost <= quietMax
}

// admit returns 0 if a request may start, which it then must. Otherwise it returns the time at which to ask again. The
// end of a turn is a reason to ask earlier.
func (t *timeSlices) admit(now time.Duration, cost int64, n Neighbours) (again time.Duration) {
	if n.Writes == 0 {
		t.spent = 0
		t.pauseUntil = 0
		t.window = window{}
		return 0
	}
	if t.pauseUntil != 0 {
		// A turn that starts during another load's turn would double the wait of a quiet write.
		if until := max(t.pauseUntil, min(n.busyAt+t.took, t.latest)); now < until {
			return until
		}
		t.pauseUntil = 0
	}
	if t.unhindered(cost) {
		return 0
	}
	if t.spent == 0 {
		t.spent = t.inFlight
		t.began = now
		t.moved = now
	}
	switch {
	case t.inFlight == 0 || t.spent+cost <= t.window.size():
		t.spent += cost
	case now < t.moved+stalledAfter:
		return t.moved + stalledAfter
	default:
		*t = timeSlices{stalls: t.stalls + 1, stalled: true}
	}
	return 0
}

// done ends a request, and with the last one the turn. It uses now and n only during a turn.
func (t *timeSlices) done(now time.Duration, k ticket, n Neighbours) {
	t.stalled = false
	if k.stalls == t.stalls {
		t.inFlight -= k.cost
	}
	t.moved = now
	if t.inFlight > 0 || t.spent == 0 {
		return
	}
	t.took = now - t.began
	if t.took < stalledAfter { // otherwise a rest would only prolong the pause of a failover or a freeze
		t.window.learn(t.spent, t.took, timeSliceGoal)
		d := pauseAfterSlice(t.took, n)
		t.pauseUntil = now + d
		t.latest = now + d + min(max(d, t.took), pauseMax)
	}
	t.spent = 0
}

// pauseAfterSlice returns the pause after a turn. All busy loads together get half of the time, or more if the quiet volumes
// write too seldom to use their half.
func pauseAfterSlice(took time.Duration, n Neighbours) time.Duration {
	use := min(1, float64(n.Writes)*2*took.Seconds())
	return time.Duration(min(float64(took)*(2*float64(n.Busy)+1)*use, float64(max(pauseMax, took))))
}

// window is the size of a turn. It grows while that costs the neighbours nothing: on fast servers, and where a turn
// mostly waits for a distant peer.
type window struct {
	doublings  int
	fastest    time.Duration
	timeSlices int
}

func (w *window) size() int64 { return windowMin << w.doublings }

// learn adapts the window to a turn, which should take no longer than goal.
func (w *window) learn(spent int64, took, goal time.Duration) {
	if spent <= w.size()/2 {
		return
	}
	w.timeSlices++
	if w.timeSlices == 1 || took < w.fastest {
		w.fastest = took
	}
	far := w.fastest >= farAway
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
