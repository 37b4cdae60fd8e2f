package window

import "time"

// Window is the window of one link. Its methods are safe for concurrent use.
type Window struct {
	set *Set // whose mu guards all other fields

	held     int64 // the sum of promises, plus the bytes that are taken and not drained
	promises map[uint64]promise
	drained  meter
	spare    int64 // bytes with which small requests may pass while the window is full; negative after the last one
	// owed is a sender that has found room here while it waited for another window. It enters later even if this one is
	// full by then. Otherwise it would wait for ever for two busy windows to have room at the same moment.
	owed   *Sender
	closed bool
	usage  usage
}

// promise is the room that one volume has been granted, and that the link's writer has not taken yet.
type promise struct {
	bytes int64
	stale bool // unchanged since the last Tick
}

// NewWindow returns the window for a new link.
func (s *Set) NewWindow() *Window {
	return &Window{set: s, promises: map[uint64]promise{}, spare: smallBytes, usage: usage{began: s.now()}}
}

func (w *Window) size(now time.Duration) int64 { return max(sizeLeast, w.drained.lately(now)) }

func (w *Window) hasRoom(now time.Duration) bool { return w.closed || w.held < w.size(now) }

// admits reports whether a request of n bytes may enter now.
func (w *Window) admits(now time.Duration, s *Sender, n int64) bool {
	return w.hasRoom(now) || w.owed == s || n <= smallBytes && w.spare > 0
}

// enter promises n bytes to a sender that the window admits.
func (w *Window) enter(now time.Duration, s *Sender, n int64) {
	if !w.hasRoom(now) && w.owed != s {
		w.spare -= min(n, smallBytes)
	}
	w.changePromise(s.Tag, n)
}

// changePromise adds n bytes to a volume's promise. If n is negative, it removes at most what is promised.
func (w *Window) changePromise(tag uint64, n int64) {
	before := w.promises[tag].bytes
	after := max(0, before+n)
	w.held += after - before
	if after == 0 {
		delete(w.promises, tag)
	} else {
		w.promises[tag] = promise{bytes: after}
	}
}

// Promised reports whether a volume has room that the writer has not taken yet.
func (w *Window) Promised(tag uint64) bool {
	w.set.mu.Lock()
	defer w.set.mu.Unlock()
	return w.promises[tag].bytes > 0
}

// Take tells the window that the link's writer has made a frame of n bytes, which keeps so many of the bytes that were
// promised to the volume. A frame needs no promise, because some records cannot wait: that of a new epoch, for example.
func (w *Window) Take(tag uint64, promised, n int64) {
	w.set.change(func(time.Duration) {
		w.changePromise(tag, -promised)
		w.held += n
		w.usage.add(tag, n)
	})
}

// Drained tells the window that the connection has accepted n of the taken bytes.
func (w *Window) Drained(n int64) {
	w.set.change(func(now time.Duration) {
		w.held -= n
		w.drained.add(now, n)
		w.spare = min(w.spare+n/2, smallBytes)
		w.usage.present.drained += n
	})
}

// Tick is called with each heartbeat of the link. It ends the promises that are unchanged since the last one, unless the
// link is stuck in a write, and so could not have taken them.
func (w *Window) Tick(stuck bool) {
	w.set.change(func(now time.Duration) {
		w.usage.sample(now, !w.hasRoom(now))
		if stuck {
			return
		}
		for tag, p := range w.promises {
			if p.stale {
				w.changePromise(tag, -p.bytes)
			} else {
				w.promises[tag] = promise{bytes: p.bytes, stale: true}
			}
		}
	})
}

// Close ends the link. Its window then admits everything.
func (w *Window) Close() {
	w.set.change(func(time.Duration) { w.closed = true })
}

// Backlog returns the bytes that the window holds, and how many of them a message that overtakes them may have to wait for:
// the size of a piece. That is what the link drains in about 25 ms, and at least 8 KiB.
func (w *Window) Backlog() (held, piece int64) {
	w.set.mu.Lock()
	defer w.set.mu.Unlock()
	return w.held, w.size(w.set.now()) / pieceParts
}

// meter counts bytes in consecutive periods of the length span.
type meter struct {
	period        time.Duration // the number of the present period
	present, last int64
}

func (m *meter) advance(now time.Duration) {
	switch period := now / span; {
	case period == m.period+1:
		*m = meter{period: period, last: m.present}
	case period > m.period:
		*m = meter{period: period}
	}
}

func (m *meter) add(now time.Duration, n int64) {
	m.advance(now)
	m.present += n
}

// lately returns the bytes of the last period, or of the present one if it already has more.
func (m *meter) lately(now time.Duration) int64 {
	m.advance(now)
	return max(m.present, m.last)
}
