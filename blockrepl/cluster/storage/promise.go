package storage

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands that create, restore or grow a volume, or add a member. Does: describes the space that they
// promise. Goes to: package overcommit.

// guardServer implements overcommit.Server.
type guardServer struct{ s *Storage }

func (h guardServer) SpaceRequest(p *overcommit.Promise) (c reservation.SpaceRequest, needsDisk bool) {
	v := h.s.host.ByID(p.Volume)
	c = h.s.host.SpaceRequestOf(p.Volume, p.SizeBytes, strings.Join(p.Tags, ","), p.Source)
	if v != nil {
		c.On = v.Copy().Disk
	} else if e, kept := h.s.Lifecycle.Entry(p.Volume); kept && e.IsRemoved() { // its image comes back where it is
		c.On = h.s.host.DiskOf(h.s.handleOf(&e))
	}
	return c, !h.s.host.Door && (v == nil || v.InDataDir())
}

// promiseOf returns the promise to a new volume, or false if it needs none: the operator has chosen its image, or it is
// a clone that takes over the promise to its partial volume.
func promiseOf(e *datadir.Entry) (p overcommit.Promise, needed bool) {
	p = overcommit.Promise{Volume: e.UUID, SizeBytes: e.Size, Tags: placement.Split(e.Placement.Tags), Source: e.Template.Source}
	return p, !filepath.IsAbs(e.Image) && !wire.Prefilled(e.UUID)
}

// AdmitNew implements lifecycle.Server.
func (s *Storage) AdmitNew(e *datadir.Entry) error {
	if p, needed := promiseOf(e); needed && !slices.Contains(e.Witnesses, s.host.ID) {
		if err := s.guard.Check(p); err != nil {
			return lifecycle.Errorf("%w", err)
		}
	}
	return nil
}

// ReserveForNew books the space of a new volume on its founders.
func (s *Storage) ReserveForNew(ctx context.Context, e *datadir.Entry, dryRun bool) (overcommit.Reservation, error) {
	p, needed := promiseOf(e)
	if !needed {
		return overcommit.Reservation{}, nil
	}
	absent := func(id record.ServerID) bool { return slices.Contains(roster.IDs(e.Absent), id) }
	return s.guard.Promise(ctx, p, slices.DeleteFunc(slices.Concat(e.Servers, e.Async), absent), dryRun)
}

// ReserveForRestore books the space of the removed volume of that name, if there is one.
func (s *Storage) ReserveForRestore(ctx context.Context, name string, dryRun bool) (overcommit.Reservation, error) {
	d, _ := s.Lifecycle.Restorable(name)
	var copies []record.ServerID
	if e, _ := s.Lifecycle.Entry(d.ID); !filepath.IsAbs(e.Image) {
		for _, m := range d.Members {
			if m.Role != roster.Witness {
				copies = append(copies, m.ID)
			}
		}
	}
	return s.guard.Promise(ctx, overcommit.Promise{Volume: d.ID, SizeBytes: d.Size}, copies, dryRun)
}

// ReserveForSize books the space for the volume to grow on the given servers.
func (s *Storage) ReserveForSize(ctx context.Context, v *volume.Volume, size int64, at []record.ServerID, dryRun bool) (overcommit.Reservation, error) {
	r := v.State().Roster
	at = slices.DeleteFunc(at, func(id record.ServerID) bool { m, _ := r.Member(id); return m.Role == roster.Witness })
	return s.guard.Promise(ctx, overcommit.Promise{Volume: v.UUID(), SizeBytes: size}, at, dryRun)
}

// ReserveForMember books the space for a server to take a role in the volume.
func (s *Storage) ReserveForMember(ctx context.Context, v *volume.Volume, id record.ServerID, role roster.Role, dryRun bool) (overcommit.Reservation, error) {
	r := v.State().Roster
	if m, member := r.Member(id); role == roster.Witness || member && m.Role != roster.Witness || !v.InDataDir() && !v.Entry().FromSection {
		return overcommit.Reservation{}, nil
	}
	d, _ := s.Directory.Metadata().Volume(v.UUID()) // a witness does not know the size
	p := overcommit.Promise{Volume: v.UUID(), SizeBytes: max(v.State().Size, v.Options().Size, d.Size), Tags: placement.Split(r.Placement.Tags), DataBytes: 1}
	if v.Image != nil && v.State().Consistent { // otherwise the new member asks the master later
		p.DataBytes = max(1, v.DataBytes())
	}
	return s.guard.Promise(ctx, p, []record.ServerID{id}, dryRun)
}

// CheckRoom returns an *overcommit.Error if most of the volume's copies in sync lack the space for so much more data.
// Fewer do not count, because a copy whose disk fills up is left behind as usual.
func (s *Storage) CheckRoom(ctx context.Context, v *volume.Volume, dataBytes int64) (refusal error) {
	state := v.State()
	copies := slices.DeleteFunc(slices.Clone(state.Roster.Copies()), func(id record.ServerID) bool { return !state.Roster.HasInSync(id) })
	// A book counts the volume's own image as free space.
	p := overcommit.Promise{Volume: v.UUID(), DataBytes: v.DataBytes() + dataBytes}
	refusals := 0
	for _, id := range copies {
		if _, err := s.guard.Promise(ctx, p, []record.ServerID{id}, true); err != nil {
			refusal = err
			refusals++
		}
	}
	if 2*refusals <= len(copies) {
		return nil
	}
	return refusal
}
