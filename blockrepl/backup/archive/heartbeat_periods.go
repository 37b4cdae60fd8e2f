package archive

import (
	"context"
	"strings"
	"time"
)

// Comes from: CheckTwin. Does: finds the heartbeats of a twin whose clock is in another period, and which therefore
// replaces another object than this server. Goes to: CheckTwin, which judges them like any twin's.

// otherPeriodsEvery is the interval between two searches while there is no sign of a twin.
const otherPeriodsEvery = time.Hour

// otherPeriod is the server's newest heartbeat object apart from the writer's own. Only a change of it is evidence,
// because a copy that was made with the machine's memory has the same Run, and an old heartbeat may have any time.
type otherPeriod struct {
	listed time.Time // of the last search, or of the writer's creation
	name   string    // "" if no object is watched
	last   beatID    // zero before the first read
}

// readOtherPeriod returns a heartbeat that has newly replaced one of the server's objects other than own, or nil. It
// watches that object for twinGoneAfter from each search.
func (w *HeartbeatWriter) readOtherPeriod(ctx context.Context, own string) *heartbeat {
	o := &w.other
	age := time.Since(o.listed)
	if o.name == own || age > twinGoneAfter {
		*o = otherPeriod{listed: o.listed}
	}
	if age >= otherPeriodsEvery || !w.twin.seen.IsZero() && age >= HeartbeatEvery-HeartbeatGap { // a twin's period ends too
		w.findOtherPeriod(ctx, own)
	}
	if o.name == "" {
		return nil
	}
	h, err := readHeartbeat(ctx, w.store, w.key, o.name)
	if err != nil { // the next call tries again
		return nil
	}
	before := o.last
	o.last = beatID{h.Run, h.Count}
	if before == (beatID{}) || before == o.last {
		return nil
	}
	return &h
}

// findOtherPeriod chooses the object to watch, by the store's clock. After a failure the search stays due.
func (w *HeartbeatWriter) findOtherPeriod(ctx context.Context, own string) {
	newestFirst, err := listHeartbeats(ctx, w.store)
	if err != nil {
		return
	}
	w.other.listed = time.Now()
	for _, o := range newestFirst {
		if strings.HasPrefix(o.Name, w.server) && o.Name != own {
			if o.Name != w.other.name {
				w.other.name, w.other.last = o.Name, beatID{}
			}
			return
		}
	}
}
