package heal

import (
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// watchMaintenanceLocked returns an event for each server whose maintenance has expired since the last round. Only the
// acting server (directory.View.Acting) reports it, because the server in maintenance may be down.
func (h *Healer) watchMaintenanceLocked(now time.Duration) (events []client.StateChange) {
	var ends map[record.ServerID]time.Duration
	view := h.Servers.View()
	for _, s := range view {
		id := s.ID
		end, was := h.maintenanceEnds[id]
		switch left := h.listed(id).Maintenance; {
		case left > 0:
			put(&ends, id, now+left)
		case was && view.Acting().Self && now+h.PeerTimeout/2 >= end: // if it ended early, a command ended it and emitted its own event
			events = append(events, client.StateChange{Kind: client.EventMaintenanceOver, Args: map[string]string{"server": id.String()},
				Text: fmt.Sprintf("the time for the maintenance of server %s has run out", id)})
		}
	}
	h.maintenanceEnds = ends
	return events
}
