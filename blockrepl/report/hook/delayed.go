package hook

import (
	"maps"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

const (
	// delayLeast is the minimum delay of an event, so that the same event for other volumes can be merged into
	// it.
	delayLeast = time.Second
	// delayMost is the maximum delay of an event. The delay grows toward it while events of one kind keep recurring.
	delayMost = time.Minute
)

// delayed holds events back for a while and merges them, so that the hook program runs only once for an event that
// affects many volumes.
type delayed struct {
	events wording.Gathering
	due    time.Time // when the events are released
	last   map[client.EventKind]lastDelay
}

// lastDelay records how long events of one kind were last held back, and when they were released.
type lastDelay struct {
	delay    time.Duration
	released time.Time
}

// delay returns how long to hold back an event of this kind. The delay doubles while the kind keeps recurring, so that
// volumes that get back in sync one by one cause few runs of the hook program.
func (h *delayed) delay(now time.Time, kind client.EventKind) time.Duration {
	last, ok := h.last[kind]
	if !ok || now.Sub(last.released) > 2*delayMost {
		return delayLeast
	}
	return backoff.Between(delayLeast, delayMost).Next(last.delay)
}

func (h *delayed) add(now time.Time, e *client.StateChange) {
	if due := now.Add(h.delay(now, e.Kind)); h.events.Len() == 0 || due.Before(h.due) {
		h.due = due
	}
	h.events.Add(e)
}

// take removes and returns the events once they are due.
func (h *delayed) take(now time.Time) []client.StateChange {
	if h.events.Len() == 0 || now.Before(h.due) {
		return nil
	}
	list := h.events.Take()
	next := map[client.EventKind]lastDelay{}
	for i := range list {
		next[list[i].Kind] = lastDelay{h.delay(now, list[i].Kind), now}
	}
	if h.last == nil {
		h.last = map[client.EventKind]lastDelay{}
	}
	maps.Copy(h.last, next)
	return list
}
