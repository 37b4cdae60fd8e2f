package transfer

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: poll.go. Does: decides which resyncs wait, because a resync discards the snapshots of its server. Goes
// to: the state machine. This file is pure.
//
// The wait has no time limit. It ends when this server has the snapshot, or a person removes the snapshot.

func isSpared(p replica.PeerStatus) bool { return p.Reason.Why == health.WhySpared }

// spare returns the servers whose resync must wait. That includes a server that is still in sync, because its resync
// may follow its exclusion at once.
func (s *pollResult) spare() (ev replica.Spare) {
	own := s.own()
	lacked := slices.DeleteFunc(slices.Concat(own.Have, own.Missing), func(b snapshot.Snapshot) bool { return own.has(b, true) })
	if len(lacked) == 0 && !own.ListUnknown {
		return ev
	}
	ev.All = true
	for _, id := range own.Copies {
		if !s.mayHaveUnlisted(id) && !slices.ContainsFunc(lacked, func(b snapshot.Snapshot) bool { return s.mayNeed(id, b) }) {
			ev.Except = append(ev.Except, id)
		}
	}
	return ev
}

// mayNeed reports whether server id must keep b, which this server lacks. If copies in sync have b intact, the first of
// them keeps it; two must not rely on each other, because both may be resynced before the next poll. Otherwise every
// server keeps it that may have blocks which this server lacks.
func (s *pollResult) mayNeed(id record.ServerID, b snapshot.Snapshot) bool {
	if i := slices.IndexFunc(s.roster.InSync, func(o roster.Server) bool { return s.reports[o.ID].has(b, true) }); i >= 0 {
		return id == s.roster.InSync[i].ID
	}
	return s.reports[id] == nil || s.isSource(id, b)
}

// mayHaveUnlisted reports whether server id may have a snapshot of which this server does not know.
func (s *pollResult) mayHaveUnlisted(id record.ServerID) bool {
	r := s.reports[id]
	return s.own().ListUnknown && (r == nil || len(s.unlisted(r)) > 0)
}

// hasOneCopy reports whether no other server has the master's current data, or is receiving it.
func (s *pollResult) hasOneCopy() bool {
	return !slices.ContainsFunc(s.peers, func(p replica.PeerStatus) bool {
		return p.InSync || p.Role != roster.Witness && p.State != health.Down && p.State != health.Probe && !p.Disk.Short()
	})
}
