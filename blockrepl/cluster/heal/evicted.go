package heal

import (
	"cmp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/journal/record"
)

// This file watches a copy on a server that a move has replaced (evicted). Package lifecycle sets the copy aside once
// the cluster's directory confirms the move. The server's own roster (membership) is not proof enough, because a roster
// that removes this server may never have come into force.

// mayBeReplaced reports whether this server may have been evicted from the volume.
func (o *observed) mayBeReplaced() bool {
	v := &o.status
	if _, member := v.Config.Member(v.Self); !member {
		return slices.Contains(v.Config.Evicted, v.Self)
	}
	if v.Blank {
		return v.State == health.FailedHere
	}
	return v.State == health.Suspended || v.State == health.FailedHere || v.State == health.Diverged ||
		slices.ContainsFunc(v.Peers, func(p replica.PeerStatus) bool { return p.Server == v.Config.Master() && p.State == health.Down })
}

// watchEvictionsLocked records, for each volume whose local roster lists this server as evicted, since when it has done
// so.
func (h *Healer) watchEvictionsLocked(now time.Duration, volumes []observed) {
	evicted := map[record.VolumeID]time.Duration{}
	for _, o := range volumes {
		if slices.Contains(o.status.Config.Evicted, h.ID) && o.mayBeReplaced() {
			evicted[o.ID()] = cmp.Or(h.evicted[o.ID()], now)
		}
	}
	h.evicted = evicted
}

// orphaned reports whether an evicted copy has long waited in vain to be set aside. The volume may have been deleted
// for good, or its servers may be down, so only the operator can give up the copy.
func (h *Healer) orphaned(id record.VolumeID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	since, evicted := h.evicted[id]
	return evicted && h.Monotonic()-since >= orphanTimeouts*h.PeerTimeout
}
