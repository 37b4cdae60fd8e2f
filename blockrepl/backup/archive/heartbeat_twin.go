package archive

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server's heartbeat job. Does: notices a twin, which is another process that stores heartbeats under
// this server's identity, such as a running copy of its machine. Goes to: the status, and the rounds of uploading.

// twinGoneAfter is how long a twin must store no heartbeat before it counts as stopped.
const twinGoneAfter = 5 * HeartbeatEvery

// twin tracks the heartbeats of other processes that have replaced this writer's.
type twin struct {
	run         uint64
	first, last time.Time // of the heartbeats of run, by its own clock
	met         time.Time // when first was read
	seen        time.Time // when last was first read
	lives       bool
}

// after returns the state once the writer of the run own has read h. Heartbeats that were made or read within
// uploadDelayMax of each other prove nothing, because they may be the delayed writes of a process that has ended.
func (t twin) after(h *heartbeat, own uint64, now time.Time) twin {
	if h.Run == own || h.Run == t.run && h.Time.Equal(t.last) {
		if now.Sub(t.seen) >= twinGoneAfter {
			return twin{}
		}
		return t
	}
	if h.Run != t.run {
		t.run, t.first, t.met = h.Run, h.Time, now
	}
	t.last, t.seen = h.Time, now
	t.lives = t.lives || t.last.Sub(t.first) > uploadDelayMax && now.Sub(t.met) > uploadDelayMax
	return t
}

// twinReport is a reader's memory of the last heartbeat of a server that has reported a twin.
type twinReport struct {
	run  uint64
	read time.Time // zero if there is no report
}

// after returns the state once the reader has read the new heartbeat h. Only the reporting process can withdraw its
// report, because its twin replaces the same object, and may have noticed nothing.
func (r twinReport) after(h *heartbeat, now time.Time) twinReport {
	switch {
	case h.Twin:
		return twinReport{h.Run, now}
	case h.Run == r.run:
		return twinReport{}
	}
	return r
}

// holds reports whether the report still counts. It expires, because a dead server cannot withdraw it.
func (r twinReport) holds(now time.Time) bool { return now.Sub(r.read) < twinGoneAfter }

// AssumeTwin makes a new writer report the twin that an earlier writer has found, until that twin counts as stopped.
func (w *HeartbeatWriter) AssumeTwin() {
	w.reread = time.Now()
	w.twin = twin{seen: w.reread, lives: true}
}

// CheckTwin reports whether another process keeps replacing this server's heartbeat. gone is true once after such a
// process has stopped, even if it stored only one heartbeat. It keeps its last answer if the store gives none.
//
// Call CheckTwin before each Put, because Put erases the evidence. A conditional Put would save the read, but some
// stores ignore the condition.
func (w *HeartbeatWriter) CheckTwin(ctx context.Context) (lives, gone bool) {
	w.intact, w.copied = false, false
	name := w.name
	if !anyLive(w.entries) {
		if !w.twin.lives {
			return false, false
		}
		name = periodic(w.server, time.Now())
	}
	ctx, cancel := context.WithTimeout(ctx, HeartbeatGap)
	defer cancel()
	h, err := readHeartbeat(ctx, w.store, w.key, name)
	if IsDamage(err) { // no sign of a twin
		h = heartbeat{Run: w.run}
	} else if err != nil {
		return w.twin.lives, false
	}
	if outage := time.Since(w.reread) - 2*HeartbeatEvery; w.twin.lives && outage > 0 { // it may have silenced the twin too
		w.twin.seen = w.twin.seen.Add(outage)
	}
	w.reread = time.Now()
	// A copy whose timers fire together with this writer's has the same Count too, so only the nanoseconds differ.
	w.copied = err == nil && h.Run == w.run && (h.Count > w.count || h.Count == w.count && !h.Time.Equal(w.dated))
	if h.Run == w.run && !w.copied {
		if other := w.readOtherPeriod(ctx, name); other != nil {
			h, w.copied = *other, other.Run == w.run
		}
	}
	if w.copied { // this machine was copied or put back together with its memory
		w.run = rand.Uint64()
	}
	w.intact = err == nil && h.Run == w.run && h.Count == w.count
	wasSeen := !w.twin.seen.IsZero()
	w.twin = w.twin.after(&h, w.run, time.Now())
	return w.twin.lives, wasSeen && w.twin.seen.IsZero()
}

// SuspectsTwin reports whether CheckTwin has read a heartbeat of another process that does not count as stopped yet.
func (w *HeartbeatWriter) SuspectsTwin() bool { return !w.twin.seen.IsZero() }

// WasCopied reports whether the last CheckTwin has found that this machine was copied or put back together with its
// memory, so that the server's knowledge of the archive is outdated.
func (w *HeartbeatWriter) WasCopied() bool { return w.copied }

// Unreplaced returns for how long the last heartbeat had stood when CheckTwin read it. It returns false if the last
// CheckTwin has read anything else, or nothing.
func (w *HeartbeatWriter) Unreplaced() (time.Duration, bool) { return w.reread.Sub(w.putAt), w.intact }

// Inherited returns the last committed record of a volume that the server's heartbeat reported before this writer
// replaced it, or 0. now is the server's time.
func (w *HeartbeatWriter) Inherited(ctx context.Context, now time.Time, id record.VolumeID) (record.Seq, error) {
	if w.inherited.Load() == nil {
		if _, _, err := w.readLast(ctx, now); err != nil {
			return 0, err
		}
	}
	return w.inherited.Load().entries[id].Number, nil
}
