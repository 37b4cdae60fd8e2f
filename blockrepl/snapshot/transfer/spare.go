package transfer

import (
	"cmp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: poll.go. Does: decides which resyncs wait, because a resync discards the snapshots of its server. Goes
// to: the state machine. This file is pure.

// delays says how long the resync of each server has waited since a fetch last made progress.
type delays map[record.ServerID]time.Duration

// after returns the delays once more time has passed. The delay of a server that goes away begins anew at its
// return, because the operator may have repaired it.
func (d delays) after(passed time.Duration, peers []replica.PeerStatus) delays {
	now := delays{}
	for _, p := range peers {
		was, waited := d[p.Server]
		switch {
		case isSpared(p) && waited:
			now[p.Server] = was + passed
		case isSpared(p), waited && p.State == health.Probe:
			now[p.Server] = was
		}
	}
	return now
}

func isSpared(p replica.PeerStatus) bool { return p.Reason.Why == health.WhySpared }

// spare returns the servers whose resync must wait. That includes a server that is still in sync, because its resync
// may follow its exclusion at once. After resyncDelayMax, only held snapshots delay a resync. If the volume has also had
// only one copy for that long (alone), the server with the fewest such snapshots is resynced anyway, because the current
// data matters more.
func (s *pollResult) spare(waited delays, alone time.Duration) (ev replica.Spare) {
	lacked := slices.DeleteFunc(slices.Concat(s.own().Have, s.own().Missing), func(b snapshot.Snapshot) bool { return s.own().has(b, true) })
	if len(lacked) == 0 && !s.own().ListUnknown {
		return ev
	}
	ev = replica.Spare{All: true, Except: slices.Clone(s.plain)}
	var overdue []record.ServerID
	cost := map[record.ServerID]int{}
	for _, id := range s.own().Copies {
		late := waited[id] > resyncDelayMax
		for _, b := range lacked {
			if (b.Held() || !late) && s.mayNeed(id, b) {
				cost[id]++
			}
		}
		if r := s.reports[id]; s.own().ListUnknown && !late && (r == nil || len(s.unlisted(r)) > 0) {
			cost[id]++
		}
		if cost[id] == 0 {
			ev.Except = append(ev.Except, id)
		}
		if late {
			overdue = append(overdue, id)
		}
	}
	if alone > resyncDelayMax && len(overdue) > 0 && s.hasOneCopy() {
		ev.Except = append(ev.Except, slices.MinFunc(overdue, func(a, b record.ServerID) int { return cmp.Compare(cost[a], cost[b]) }))
	}
	return ev
}

// mayNeed reports whether server id may have blocks of b that this server lacks, while no other copy in sync has b
// intact.
func (s *pollResult) mayNeed(id record.ServerID, b snapshot.Snapshot) bool {
	safe := slices.ContainsFunc(s.roster.InSync, func(o roster.Server) bool { return o.ID != id && s.reports[o.ID].has(b, true) })
	return !safe && (s.reports[id] == nil || s.isSource(id, b))
}

// aloneAfter returns how long the volume has had only one copy, once more time has passed. The time stands still while
// a second copy is being made, because that copy may fail again.
func (s *pollResult) aloneAfter(alone, passed time.Duration) time.Duration {
	switch {
	case len(s.roster.InSync) > 1:
		return 0
	case s.hasOneCopy():
		return alone + passed
	}
	return alone
}

// hasOneCopy reports whether no other server has the master's current data, or is receiving it.
func (s *pollResult) hasOneCopy() bool {
	return !slices.ContainsFunc(s.peers, func(p replica.PeerStatus) bool {
		return p.InSync || p.Role != roster.Witness && p.State != health.Down && p.State != health.Probe && !p.Disk.Short()
	})
}
