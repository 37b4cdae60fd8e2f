package heal

import (
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// slots limits the moves of the whole cluster. The connected server with the lowest id is the arbiter.
//
// The arbiter stores nothing: masters repeat their claims while they have moves, and a new arbiter collects
// those before it grants anything. Each side of a partition has its own arbiter, which costs only bandwidth.
type slots struct {
	lease, warmUp time.Duration

	claims       map[record.ServerID]heldClaim
	opens, lasts time.Duration // grants begin at opens; after lasts without a claim, the warm-up starts over
}

// Claim is a master's complete demand for slots. It replaces that master's previous one.
type Claim struct {
	Running []record.VolumeID `json:"running,omitempty"`
	Wanted  []record.VolumeID `json:"wanted,omitempty"` // ready to start
	// Rank is the highest among its moves that have not started. It holds back lower ranks on all servers,
	// even while Wanted is empty because a server is at its own limit.
	Rank Rank `json:"rank,omitempty"`
	// Least is the lowest rank in Wanted. It exceeds Rank if those moves keep failing.
	Least Rank `json:"least,omitempty"`
}

type heldClaim struct {
	Claim
	until time.Duration
}

// claim records c and returns the volumes of c.Wanted that may start.
func (s *slots) claim(now time.Duration, from record.ServerID, c Claim, limit int) (granted []record.VolumeID) {
	if s.claims == nil || now > s.lasts {
		s.claims, s.opens = map[record.ServerID]heldClaim{}, now+s.warmUp
	}
	s.lasts = now + s.lease
	maps.DeleteFunc(s.claims, func(_ record.ServerID, h heldClaim) bool { return now > h.until })
	s.claims[from] = heldClaim{c, s.lasts}
	running := map[record.VolumeID]bool{} // a master and its successor may both report a move
	for _, h := range s.claims {
		if h.Rank > max(c.Rank, c.Least) || now < s.opens {
			return nil
		}
		for _, id := range h.Running {
			running[id] = true
		}
	}
	granted = c.Wanted[:max(0, min(len(c.Wanted), limit-len(running)))]
	c.Running = slices.Concat(c.Running, granted)
	s.claims[from] = heldClaim{c, s.lasts}
	return granted
}
