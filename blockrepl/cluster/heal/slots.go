package heal

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 3 of a heal, at the arbiter: the one server that grants slots, which are permissions to run a move. So only a
// few moves run at a time, and the most urgent go first.

// slots is the arbiter's state, which limits the concurrent moves of the whole cluster. The acting server
// (directory.View.Acting) is the arbiter.
//
// The arbiter stores nothing on disk: masters repeat their requests while they have moves, and a new arbiter collects
// those requests during a warm-up before it grants anything. Each side of a partition has its own arbiter, which costs
// only bandwidth.
type slots struct {
	lease, warmUp time.Duration

	requests     map[record.ServerID]standingRequest
	opens, lasts time.Duration // no slot is granted before opens; if no request comes until lasts, the warm-up starts over

	// first is set until a server with a lower id connects. Until then this server has been the arbiter since its start
	// and has heard every request, so its warm-up is counted from its start. Otherwise an arbiter that restarts often
	// would never grant a slot.
	first   bool
	started time.Duration
}

// slotsRoute is the call by which a master asks the arbiter, the server that limits concurrent moves, for permission to
// start its moves.
var slotsRoute = route[SlotRequest, []record.VolumeID]("claim")

// SlotRequest is a master's complete demand for slots. It replaces that master's previous one.
type SlotRequest struct {
	Running []record.VolumeID `json:"running,omitempty"`
	Wanted  []record.VolumeID `json:"wanted,omitempty"` // ready to start
	// Rank is the highest urgency among the master's moves that have not started. It holds back moves of lower rank on
	// all servers, even while Wanted is empty because the master is at its own limit.
	Rank Rank `json:"rank,omitempty"`
	// Lowest is the lowest rank in Wanted. It exceeds Rank if the wanted moves keep failing, because Rank omits failing
	// moves.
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
	running := map[record.VolumeID]bool{} // a set, because a master and its successor may both report the same move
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

// grant runs on the arbiter. It answers a master's SlotRequest with the volumes whose moves may start.
func (h *Healer) grant(ctx context.Context, c SlotRequest) ([]record.VolumeID, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.slots.request(h.Monotonic(), relay.CallOf(ctx).From, c, h.settings.MovesPerCluster), nil
}
