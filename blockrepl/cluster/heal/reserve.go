package heal

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a master that has chosen this server. Does: holds room and one of the server's turns until the
// new member is complete. Goes to: the load that other masters see.

// Reservation is a request to hold room for a new member.
type Reservation struct {
	Volume record.VolumeID `json:"volume"`
	Bytes  int64           `json:"bytes,omitempty"`
	// Epoch and Number identify the roster before the move.
	Epoch  record.Epoch `json:"epoch,omitzero"`
	Number uint64       `json:"number,omitempty"`
}

type heldReservation struct {
	Reservation
	until time.Duration
}

// offer returns this server's profile and load, less the room it has promised. If want is not nil and the reply
// is neither unfit nor busy, that room is now reserved.
func (h *Healer) offer(ctx context.Context, want *Reservation) (r Reply) {
	r.Load, r.Unfit = h.Host.Load()
	arrived := map[record.VolumeID]int64{}
	for _, v := range h.incoming() {
		arrived[v.ID()] = v.DataBytes()
	}
	if want != nil && slices.ContainsFunc(observe(ctx, h.find(want.Volume)), func(o observed) bool { return !o.view.Blank }) {
		r.Unfit = "has a former copy" // the operator removed it from the volume, or it is about to be evicted
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if want != nil {
		delete(h.reservations, want.Volume)
	}
	for id, held := range h.reservations {
		r.Load.FreeBytes = max(0, r.Load.FreeBytes-max(0, held.Bytes-arrived[id]))
	}
	r.Profile, r.Load.Busy = h.profileLocked(h.ID), len(h.reservations) >= h.settings.MovesPerServer
	switch r.Unfit = cmp.Or(r.Profile.unfit(), r.Unfit); {
	case want == nil || r.Unfit != "" || r.Load.Busy:
	case r.Load.FreeBytes < want.Bytes:
		r.Unfit = "too little room"
	default:
		h.reservations[want.Volume] = &heldReservation{*want, h.Clock() + reservationTime}
		signal(h.wake)
	}
	return r
}

// incoming returns the local volumes that hold a reservation.
func (h *Healer) incoming() []Volume {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.find(slices.Collect(maps.Keys(h.reservations))...)
}

// find returns those of the volumes that run here.
func (h *Healer) find(ids ...record.VolumeID) []Volume {
	if len(ids) == 0 {
		return nil
	}
	return slices.DeleteFunc(h.Host.Volumes(), func(v Volume) bool { return !slices.Contains(ids, v.ID()) })
}

// watchReservationsLocked renews the reservations of copies that are arriving, and ends the others.
func (h *Healer) watchReservationsLocked(now time.Duration, volumes []observed) {
	for i := range volumes {
		o := &volumes[i]
		r, held := &o.view.Config.Roster, h.reservations[o.ID()]
		switch arriving := r.Move.To == h.ID; {
		case arriving && (o.view.Resync == nil || o.adrift()):
		case arriving && held == nil: // this server has restarted, and no longer knows how much is to come
			h.reservations[o.ID()] = &heldReservation{Reservation{Volume: o.ID(), Bytes: o.view.Size}, now + reservationTime}
		case arriving:
			held.until = now + reservationTime
		case held != nil && r.Compare(&roster.Roster{Epoch: held.Epoch, Number: held.Number}) > 0:
			delete(h.reservations, o.ID())
		}
	}
	maps.DeleteFunc(h.reservations, func(_ record.VolumeID, r *heldReservation) bool { return now > r.until })
}
