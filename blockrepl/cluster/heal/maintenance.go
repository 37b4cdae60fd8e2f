package heal

import (
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// watchMaintenanceLocked returns an event for each maintenance that has run out since the last round. The server in
// question may be down, so the running one with the lowest id reports it.
func (h *Healer) watchMaintenanceLocked(now time.Duration) (events []client.StateChange) {
	servers, first := []record.ServerID{h.ID}, !h.Door
	for id, p := range h.peers {
		servers = append(servers, id)
		first = first && (!p.reachable() || id.Compare(h.ID) > 0 || h.Host.Profile(id).Door)
	}
	var ends map[record.ServerID]time.Duration
	for _, id := range servers {
		end, was := h.maintenanceEnds[id]
		switch left := h.Host.Profile(id).Maintenance; {
		case left > 0:
			put(&ends, id, now+left)
		case was && first && now+h.PeerTimeout/2 >= end: // an earlier end is a command's, which has its own event
			events = append(events, client.StateChange{Kind: client.EventMaintenanceOver, Args: map[string]string{"server": id.String()},
				Text: fmt.Sprintf("the maintenance of server %s has run out", id)})
		}
	}
	h.maintenanceEnds = ends
	return events
}
