package heal

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Beside step 3 of a heal: the arbiter grants the slots, so that few copies run at a time and the most urgent go first.

// slots limits the moves of the whole cluster. The acting server (directory.View) is the arbiter.
//
// The arbiter stores nothing: masters repeat their requests while they have moves, and a new arbiter collects
// those before it grants anything. Each side of a partition has its own arbiter, which costs only bandwidth.
type slots struct {
	lease, warmUp time.Duration

	requests     map[record.ServerID]standingRequest
	opens, lasts time.Duration // grants begin at opens; after lasts without a request, the warm-up starts over

	// first is set until a server with a lower id connects. Such an arbiter has heard every request since it
	// started, which counts as its warm-up. Otherwise one that restarts often would never grant anything.
	first   bool
	started time.Duration
}

// slotsRoute runs grant on the arbiter.
var slotsRoute = route[SlotRequest, []record.VolumeID]("claim")

// SlotRequest is a master's complete demand for slots. It replaces that master's previous one.
type SlotRequest struct {
	Running []record.VolumeID `json:"running,omitempty"`
	Wanted  []record.VolumeID `json:"wanted,omitempty"` // ready to start
	// Rank is the highest among its moves that have not started. It holds back lower ranks on all servers,
	// even while Wanted is empty because a server is at its own limit.
	Rank Rank `json:"rank,omitempty"`
	// Lowest is the lowest rank in Wanted. It exceeds Rank if those moves keep failing.
	Lowest Rank `json:"least,omitempty"`
}

type standingRequest struct {
	SlotRequest
	until time.Duration
}

// request records c and returns the volumes of c.Wanted that may start.
func (s *slots) request(now time.Duration, from record.ServerID, c SlotRequest, limit int) (granted []record.VolumeID) {
	if s.requests == nil || now > s.lasts {
		s.requests = map[record.ServerID]standingRequest{}
		s.opens = now + s.warmUp
		if s.first && now < s.started+s.lease {
			s.opens = s.started + s.warmUp
		}
	}
	s.lasts = now + s.lease
	maps.DeleteFunc(s.requests, func(_ record.ServerID, h standingRequest) bool { return now > h.until })
	s.requests[from] = standingRequest{c, s.lasts}
	running := map[record.VolumeID]bool{} // a master and its successor may both report a move
	for _, h := range s.requests {
		if h.Rank > max(c.Rank, c.Lowest) || now < s.opens {
			return nil
		}
		for _, id := range h.Running {
			running[id] = true
		}
	}
	granted = c.Wanted[:max(0, min(len(c.Wanted), limit-len(running)))]
	c.Running = slices.Concat(c.Running, granted)
	s.requests[from] = standingRequest{c, s.lasts}
	return granted
}

// grant is the arbiter's side of startGranted.
func (h *Healer) grant(ctx context.Context, c SlotRequest) ([]record.VolumeID, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.slots.request(h.Monotonic(), relay.CallOf(ctx).From, c, h.settings.MovesPerCluster), nil
}
