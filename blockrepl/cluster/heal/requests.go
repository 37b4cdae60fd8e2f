package heal

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// PathPrefix begins the path of each call between Healers.
const PathPrefix = "/peer/heal/"

// The calls between Healers, except those for starting a move, which are in slots.go and reserve.go. serveRoutes names
// the function behind each.
var (
	announceRoute  = route[announcement, relay.None]("announce")
	reportRoute    = route[Query, Report]("report")
	drainRoute     = route[Profile, relay.None]("drain") // starts or ends the receiver's drain; only Profile.Draining is used
	commandRoute   = route[map[record.ServerID]Command, relay.None]("order")
	levelRoute     = route[map[record.VolumeID]roster.Move, relay.None]("level")
	diskRoute      = route[DiskRequest, DiskReport]("disk")
	drainDiskRoute = route[DiskRequest, DiskReport]("drain-disk")
	relocateRoute  = route[DiskRequest, DiskReport]("relocate")
)

func (h *Healer) serveRoutes() {
	announceRoute.Serve(h.Relay, h.receiveAnnouncement)
	loadRoute.Serve(h.Relay, h.load)
	reserveRoute.Serve(h.Relay, func(ctx context.Context, want Reservation) (offer, error) { return h.reserve(ctx, &want), nil })
	slotsRoute.Serve(h.Relay, h.grant)
	reportRoute.Serve(h.Relay, func(ctx context.Context, q Query) (Report, error) { return h.report(ctx, q), nil })
	drainRoute.Serve(h.Relay, func(_ context.Context, p Profile) (relay.None, error) {
		h.setDraining(p.Draining)
		return relay.None{}, nil
	})
	releaseRoute.Serve(h.Relay, locked(h, func(r Reservation) { h.endReceiveSlotLocked(r.Volume) }))
	commandRoute.Serve(h.Relay, locked(h, h.storeCommandsLocked))
	levelRoute.Serve(h.Relay, locked(h, h.levelLocked))
	diskRoute.Serve(h.Relay, h.listDisk)
	drainDiskRoute.Serve(h.Relay, h.serveDrainDisk)
	relocateRoute.Serve(h.Relay, h.relocateTo)
}

// locked returns a handler that runs f under h.mu. f must not block.
func locked[Request any](h *Healer, f func(Request)) func(context.Context, Request) (relay.None, error) {
	return func(_ context.Context, q Request) (relay.None, error) {
		h.mu.Lock()
		defer h.mu.Unlock()
		f(q)
		return relay.None{}, nil
	}
}

// announcement is what a server sends over each new link, and after a change.
type announcement struct {
	DiskTags []string          `json:"disk_tags,omitempty"`
	Leaving  []record.VolumeID `json:"leaving,omitzero"` // nil: not known yet
	Absences Absences          `json:"absences,omitzero"`
}

// receiveAnnouncement stores a peer's announcement: its disk tags, the copies that must leave it, and the absences that
// it has counted.
func (h *Healer) receiveAnnouncement(ctx context.Context, q announcement) (none relay.None, err error) {
	h.watchLinks() // the sender may have just joined, and be missing from h.peers
	h.mu.Lock()
	defer h.mu.Unlock()
	from := relay.CallOf(ctx).From
	p := h.peers[from]
	if p == nil {
		return none, fmt.Errorf("%w: server %s does not know server %q", lifecycle.ErrBadRequest, h.ID, from)
	}
	if !slices.Equal(p.diskTags, q.DiskTags) {
		p.diskTags = q.DiskTags
		h.changedLocked()
	}
	if q.Leaving != nil {
		if !slices.Equal(p.leaving, q.Leaving) {
			h.changedLocked()
		}
		p.leaving = q.Leaving
	}
	h.adoptLocked(h.Monotonic(), q.Absences)
	return none, nil
}

// storeCommandsLocked stores the operator's commands to replace absent servers without further waiting.
func (h *Healer) storeCommandsLocked(commands map[record.ServerID]Command) {
	for id := range h.peers {
		if command := commands[id]; command != 0 {
			h.stored.Commands[id] = command
			h.unsaved = true
		}
	}
	h.changedLocked()
}

// levelLocked queues the moves of `server balance --move-copies`. The next round drops the moves of volumes that this
// server does not lead.
func (h *Healer) levelLocked(moves map[record.VolumeID]roster.Move) {
	maps.Copy(h.balancing, moves)
	h.changedLocked()
}
