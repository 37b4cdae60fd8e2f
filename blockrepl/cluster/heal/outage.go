package heal

import (
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/journal/record"
)

// presence is whether a server that can hold volumes is connected.
type presence struct {
	id   record.ServerID
	zone string
	away bool
	left time.Duration // when it went away
}

// outages returns, for each server that left in a mass outage, a description of that outage. More than a
// quarter of the servers, or a whole zone, leaving within outageWindow points to a switch or a power line, and
// their data is likely to return before it could be copied. A single server is never a mass outage.
func outages(servers []presence) map[record.ServerID]string {
	found := map[record.ServerID]string{}
	zoneSize := map[string]int{}
	for _, s := range servers {
		zoneSize[s.zone]++
	}
	largest := map[record.ServerID]int{}
	for _, first := range servers {
		if !first.away {
			continue
		}
		var together []presence
		inZone := map[string]int{}
		for _, s := range servers {
			if s.away && s.left >= first.left && s.left-first.left <= outageWindow {
				together = append(together, s)
				inZone[s.zone]++
			}
		}
		n := len(together)
		for _, s := range together {
			switch {
			case n <= max(1, largest[s.id]):
			case s.zone != "" && inZone[s.zone] > 1 && inZone[s.zone] == zoneSize[s.zone]:
				found[s.id] = fmt.Sprintf("all servers of zone %s went away together, which looks like an outage of the zone", s.zone)
				largest[s.id] = n
			case 4*n > len(servers):
				found[s.id] = fmt.Sprintf("%d of %d servers went away together", n, len(servers))
				largest[s.id] = n
			}
		}
	}
	return found
}

// watchOutagesLocked marks the peers that are part of a mass outage. It ignores servers whose replacement the operator
// has requested, and counts those in maintenance as present.
func (h *Healer) watchOutagesLocked(now time.Duration) {
	awayFor := func(least time.Duration) map[record.ServerID]string {
		list := []presence{{id: h.ID, zone: h.settings.Place[placement.Zone]}}
		for id, p := range h.peers {
			if profile := h.listed(id); !profile.Door && h.stored.Commands[id] == 0 {
				list = append(list, presence{id, profile.Place[placement.Zone], p.Session == 0 && now-p.since >= least && profile.Maintenance == 0, p.since})
			}
		}
		return outages(list)
	}
	// Servers that are still away after an outage get extra time only if the outage has lasted a while. Otherwise each
	// restart of another server would put off the healing of a dead one.
	found := awayFor(0)
	lasting := awayFor(minGraceTimeouts * h.PeerTimeout)
	for id, p := range h.peers {
		p.outage = found[id]
		if lasting[id] != "" {
			p.inOutage = now
		}
	}
}
