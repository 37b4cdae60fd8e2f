package heal

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Path is the admin endpoint at which a server answers a Request.
const Path = "/v1/healer"

// Request is a message between Healers. Do selects the fields that apply.
type Request struct {
	Do          string                          `json:"do"`
	From        record.ServerID                 `json:"from"`
	Profile     Profile                         `json:"profile,omitzero"`
	DiskTags    []string                        `json:"disk_tags,omitempty"`
	Leaving     []record.VolumeID               `json:"leaving,omitzero"` // nil: not known yet
	Disk        DiskRequest                     `json:"disk,omitzero"`
	Absences    Absences                        `json:"absences,omitzero"`
	Resyncs     bool                            `json:"resyncs,omitempty"`
	SlotRequest SlotRequest                     `json:"claim,omitzero"`
	Reservation Reservation                     `json:"room,omitzero"`
	Volumes     []record.VolumeID               `json:"volumes,omitempty"`
	Orders      map[record.ServerID]Order       `json:"orders,omitempty"`
	Moves       map[record.VolumeID]roster.Move `json:"moves,omitempty"`
	Query       Query                           `json:"query,omitzero"`
}

// The values of Request.Do, with the fields of the request and of the reply.
const (
	doAnnounce = "announce" // Profile, DiskTags, Leaving, Absences
	doLoad     = "load"     // Reservation.Volume, Resyncs → Profile, Load, Unfit, Resyncs
	doReserve  = "reserve"  // Reservation → as doLoad, and Swaps, Overcommitted, Cramped
	doRelease  = "release"  // Reservation
	doSlots    = "claim"    // SlotRequest → Granted
	doRosters  = "rosters"  // Volumes → Rosters, Removed
	doReport   = "report"   // Query → Report
	doDrain    = "drain"    // Profile.Draining, for the receiver
	doOrder    = "order"    // Orders
	doBalance  = "level"    // Moves

	doDisk      = "disk"       // Disk.Name → Disk
	doDrainDisk = "drain-disk" // Disk.Name, Disk.On
	doRelocate  = "relocate"   // Disk.Volume, and Disk.Name as its target
)

// Reply answers a Request.
type Reply struct {
	Profile Profile                           `json:"profile,omitzero"`
	Load    placement.Load                    `json:"load,omitzero"`
	Unfit   string                            `json:"unfit,omitempty"`
	Swaps   bool                              `json:"swaps,omitempty"` // the server knows Reservation.Witness
	Resyncs *Resyncs                          `json:"resyncs,omitempty"`
	Granted []record.VolumeID                 `json:"granted,omitempty"`
	Rosters map[record.VolumeID]roster.Roster `json:"rosters,omitempty"`
	Removed map[record.VolumeID]uint64        `json:"removed,omitempty"` // each with its datadir.Entry.Change
	Report  Report                            `json:"report,omitzero"`
	Disk    DiskReport                        `json:"disk,omitzero"`
	// Overcommitted names the disk of the reservation, if the copy passes its overcommit limit.
	Overcommitted string `json:"overcommitted,omitempty"`
	// Cramped names it if it has no limit, and too little free space for the whole volume.
	Cramped string `json:"cramped,omitempty"`
}

// Serve answers a request.
func (h *Healer) Serve(ctx context.Context, q Request) (r Reply, err error) {
	switch q.Do {
	case doLoad:
		r = h.load(q.Reservation.Volume)
		if q.Resyncs {
			r.Resyncs = h.resyncs()
		}
	case doReserve:
		r = h.reserve(ctx, &q.Reservation)
	case doRosters:
		r.Rosters, r.Removed = h.rosters(ctx, q.Volumes), h.removedWithout(q.From, q.Volumes)
	case doReport:
		r.Report = h.report(ctx, q.Query)
	case doDrain:
		h.setDraining(q.Profile.Draining)
	case doDisk, doDrainDisk, doRelocate:
		r.Disk, err = h.serveDisk(ctx, q.Do, q.Disk)
	default:
		return h.update(&q)
	}
	return r, err
}

// update serves the requests that only touch memory.
func (h *Healer) update(q *Request) (r Reply, err error) {
	h.mu.Lock()
	known := q.From == h.ID || h.peers[q.From] != nil
	h.mu.Unlock()
	if !known {
		h.watchLinks() // it may just have joined
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if q.From != h.ID && h.peers[q.From] == nil {
		return r, fmt.Errorf("%w: server %s does not know server %q", lifecycle.ErrBadRequest, h.ID, q.From)
	}
	switch q.Do {
	case doAnnounce:
		if err := (Settings{Place: q.Profile.Place, Tags: q.Profile.Tags}).Check(); err != nil {
			return r, fmt.Errorf("%w: %w", lifecycle.ErrBadRequest, err)
		}
		h.Host.Announced(q.From, q.Profile)
		if p := h.peers[q.From]; p != nil && !slices.Equal(p.diskTags, q.DiskTags) {
			p.diskTags = q.DiskTags
			h.changedLocked()
		}
		if p := h.peers[q.From]; p != nil && q.Leaving != nil && (p.leaving == nil || !slices.Equal(p.leaving, q.Leaving)) {
			if len(p.leaving)+len(q.Leaving) > 0 {
				h.changedLocked()
			}
			p.leaving = q.Leaving
		}
		h.adoptLocked(h.Clock(), q.Absences)
	case doRelease:
		h.endTurnLocked(q.Reservation.Volume)
	case doSlots:
		r.Granted = h.slots.request(h.Clock(), q.From, q.SlotRequest, h.settings.MovesPerCluster)
	case doOrder:
		for id := range h.peers {
			if order := q.Orders[id]; order != 0 {
				h.stored.Orders[id], h.unsaved = order, true
			}
		}
		h.changedLocked()
	case doBalance:
		maps.Copy(h.balancing, q.Moves) // the next round drops those that this server does not lead
		h.changedLocked()
	default:
		err = fmt.Errorf("%w: this version does not know the request %q", lifecycle.ErrBadRequest, q.Do)
	}
	return r, err
}

// ask sends a request to a server, which may be this one.
func (h *Healer) ask(ctx context.Context, to record.ServerID, q Request) (r Reply, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeouts*h.PeerTimeout)
	defer cancel()
	q.From = h.ID
	if to == h.ID {
		return h.Serve(ctx, q)
	}
	return h.Host.Ask(ctx, to, q)
}

// askAll sends a request to several servers in parallel. silent lists those that failed.
func (h *Healer) askAll(ctx context.Context, to []record.ServerID, q Request) (replies map[record.ServerID]Reply, silent []string) {
	replies = make(map[record.ServerID]Reply, len(to))
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, id := range to {
		all.Go(func() {
			r, err := h.ask(ctx, id, q)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, id.String())
			} else {
				replies[id] = r
			}
		})
	}
	all.Wait()
	slices.Sort(silent)
	return replies, silent
}
