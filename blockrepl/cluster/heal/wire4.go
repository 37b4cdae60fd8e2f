package heal

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The end of a move without the directory: beside peers of 0.2.0, and for volumes that it does not list. The old
// member finds the volume's master, and sets its copy aside if a move has replaced it, even if the volume has been
// removed since.
//
// The local roster is not enough. One that removes this server may never have come into force, and a server
// that was away may know none of the current members.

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

// watchFormerCopiesLocked calls confirmReplaced for the copies that have lacked a master for longer than a failover takes.
func (h *Healer) watchFormerCopiesLocked(ctx context.Context, now time.Duration, volumes []observed) {
	var due []observed
	unconfirmed := map[record.VolumeID]*backoff{}
	for _, o := range volumes {
		if !o.mayBeReplaced() || h.turns[o.ID()] != nil {
			continue
		}
		b := h.unconfirmed[o.ID()]
		if b == nil {
			b = &backoff{at: now + restTimeouts*h.PeerTimeout}
		}
		notified := b.delay == 0 && slices.Contains(o.status.Config.Evicted, h.ID)
		unconfirmed[o.ID()] = b
		if !h.confirming && (now >= b.at || notified) {
			b.extend(now, h.PeerTimeout, retryTimeouts*h.PeerTimeout)
			due = append(due, o)
		}
	}
	h.unconfirmed = unconfirmed
	if len(due) == 0 {
		return
	}
	h.confirming = true
	h.tasks.Go(func() {
		h.confirmReplaced(ctx, due)
		h.mu.Lock()
		defer h.mu.Unlock()
		h.confirming = false
	})
}

// confirmReplaced asks the known members for the rosters in force, then all other servers for those still missing.
func (h *Healer) confirmReplaced(ctx context.Context, volumes []observed) {
	open, known := map[record.VolumeID]*observed{}, map[record.ServerID]bool{}
	for i := range volumes {
		open[volumes[i].ID()] = &volumes[i]
		for _, m := range volumes[i].status.Config.Members {
			known[m.ID] = true
		}
	}
	for _, members := range []bool{true, false} {
		to := slices.DeleteFunc(h.reachable(), func(id record.ServerID) bool { return id == h.ID || known[id] != members || len(open) == 0 })
		if h.Redundant != nil {
			to = slices.DeleteFunc(to, func(id record.ServerID) bool { return h.Redundant(id, slices.Collect(maps.Keys(open))) })
		}
		replies, _ := h.askAll(ctx, to, Request{Do: doRosters, Volumes: slices.Collect(maps.Keys(open))})
		for _, reply := range replies {
			for id, r := range reply.Rosters {
				if o := open[id]; o != nil {
					delete(open, id)
					h.evict(ctx, o, func(own *roster.Roster) bool { return r.Evicts(h.ID, own) })
				}
			}
		}
		for from, reply := range replies {
			for id, change := range reply.Removed {
				// A server that missed the volume's restoration reports an older change.
				if e, _ := h.Host.Entry(id); open[id] != nil && change > e.Change && open[id].believes(from) {
					h.evict(ctx, open[id], func(own *roster.Roster) bool { return len(own.Forks) == 0 })
					delete(open, id)
				}
			}
		}
	}
}

// believes reports whether a server's word that the volume was removed counts. One that is no member may have
// removed only its outdated copy, with a list of members that is older than this server's.
func (o *observed) believes(from record.ServerID) bool {
	_, member := o.status.Config.Member(from)
	return member || slices.Contains(o.status.Config.Evicted, o.status.Self)
}

// evict sets the local copy aside if may accepts its present roster.
func (h *Healer) evict(ctx context.Context, v Volume, may func(own *roster.Roster) bool) {
	status, err := v.StatusSoon(ctx) // the operator may have added this server again meanwhile
	if err != nil || !may(&status.Config.Roster) {
		return
	}
	if err := h.Host.Evict(ctx, v); err != nil {
		h.Logger.Warn("cannot set aside a copy that was replaced", "volume", v.Name(), "err", err)
		return
	}
	h.Host.Event(client.StateChange{Volume: v.Name(), Kind: client.EventEvicted, Text: "this server was replaced; its copy will be deleted in seven days"})
}

// rosters returns the rosters in force of those volumes that this server leads with a majority.
func (h *Healer) rosters(ctx context.Context, ids []record.VolumeID) map[record.VolumeID]roster.Roster {
	found := map[record.VolumeID]roster.Roster{}
	for _, o := range observe(ctx, h.find(ids...)) {
		if o.status.Serving && !o.status.Changing && o.status.Votes >= o.status.Needed {
			found[o.ID()] = o.status.Config.Roster
		}
	}
	return found
}

// removedWithout returns those of the volumes that were removed after server former had ceased to be a member.
// Only members are notified of a removal.
func (h *Healer) removedWithout(former record.ServerID, ids []record.VolumeID) map[record.VolumeID]uint64 {
	found := map[record.VolumeID]uint64{}
	for _, id := range ids {
		if e, ok := h.Host.Entry(id); ok && e.IsRemoved() && len(e.Members) > 0 && !slices.Contains(e.Members, former) {
			found[id] = e.Change
		}
	}
	return found
}

// orphaned reports whether several attempts have found no trace of a volume. It may have been deleted for good, or
// its servers may be down, so only the operator can give up the copy.
func (h *Healer) orphaned(id record.VolumeID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.unconfirmed[id]
	return b != nil && b.delay >= orphanTimeouts*h.PeerTimeout
}
