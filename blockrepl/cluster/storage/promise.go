package storage

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands that create, restore or grow a volume, or add a member. Does: describes the disk space that
// they must reserve. Goes to: package overcommit.

// guardServer tells the overcommit.Guard which disk space a new or growing copy needs on this server.
type guardServer struct{ s *Storage }

func (h guardServer) SpaceRequest(p *overcommit.Promise) (c reservation.SpaceRequest, needsDisk bool) {
	if p.SnapshotBytes > 0 {
		return h.s.snapshotsRequest(p)
	}
	v := h.s.host.ByID(p.Volume)
	c = h.s.host.SpaceRequestOf(p.Volume, p.SizeBytes, strings.Join(p.Tags, ","), p.Source)
	if v != nil {
		c.On = v.Copy().Disk
	} else if e, kept := h.s.Lifecycle.Entry(p.Volume); kept && e.IsRemoved() { // a removed volume is restored on the disk where its image already is
		c.On = h.s.host.DiskOf(h.s.handleOf(&e))
	}
	// A witness has no disk, and an image may have its blocks already.
	if p.Fills && v != nil && (c.On == "" || v.DataBytes() >= p.DataBytes) {
		return c, false
	}
	if p.Fills {
		c.Arrived = func() int64 {
			if v := h.s.host.ByID(p.Volume); v != nil {
				return v.DataBytes()
			}
			return p.DataBytes // no more data is coming, because the volume is gone
		}
	}
	return c, !h.s.host.Door && (v == nil || v.InDataDir())
}

// promiseOf returns the space to reserve for a new volume. needed is false if the operator has chosen the image's path,
// or if the volume is a finished clone, which takes over the space of its NAME.partial volume.
func promiseOf(e *datadir.Entry) (p overcommit.Promise, needed bool) {
	p = overcommit.Promise{Volume: e.UUID, SizeBytes: e.Size, Tags: parse.List(e.Placement.Tags), Source: e.Template.Source}
	return p, !filepath.IsAbs(e.Image) && !wire.Prefilled(e.UUID)
}

// AdmitNew returns an error if this server's copy of a new volume would exceed a disk's overcommit limit. It reserves
// nothing.
func (s *Storage) AdmitNew(e *datadir.Entry) error {
	if p, needed := promiseOf(e); needed && !slices.Contains(e.Witnesses, s.host.ID) {
		if err := s.guard.Check(p); err != nil {
			return lifecycle.Errorf("%w", err)
		}
	}
	return nil
}

// ReserveForNew reserves the space of a new volume on those of its copies' servers that are not absent.
func (s *Storage) ReserveForNew(ctx context.Context, e *datadir.Entry, dryRun bool) (overcommit.Reservation, error) {
	p, needed := promiseOf(e)
	if !needed {
		return overcommit.Reservation{}, nil
	}
	absent := func(id record.ServerID) bool { return slices.Contains(roster.IDs(e.Absent), id) }
	return s.guard.Promise(ctx, p, slices.DeleteFunc(slices.Concat(e.Servers, e.Async), absent), dryRun)
}

// ReserveForRestore reserves the space to restore the removed volume of that name, if there is one.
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

// ReserveForSize reserves the space for the volume to grow to size on the given servers.
func (s *Storage) ReserveForSize(ctx context.Context, v *volume.Volume, size int64, at []record.ServerID, dryRun bool) (overcommit.Reservation, error) {
	r := v.State().Roster
	at = slices.DeleteFunc(at, func(id record.ServerID) bool { m, _ := r.Member(id); return m.Role == roster.Witness })
	return s.guard.Promise(ctx, overcommit.Promise{Volume: v.UUID(), SizeBytes: size}, at, dryRun)
}

// ReserveForMember reserves the space that server id needs to take a role in the volume. A witness needs none.
func (s *Storage) ReserveForMember(ctx context.Context, v *volume.Volume, id record.ServerID, role roster.Role, dryRun bool) (overcommit.Reservation, error) {
	r := v.State().Roster
	if m, member := r.Member(id); role == roster.Witness || member && m.Role != roster.Witness || !v.InDataDir() && !v.Entry().FromSection {
		return overcommit.Reservation{}, nil
	}
	d, _ := s.Directory.Metadata().Volume(v.UUID()) // ask the directory too, because a witness does not know the volume's size
	p := overcommit.Promise{Volume: v.UUID(), SizeBytes: max(v.State().Size, v.Options().Size, d.Size), Tags: parse.List(r.Placement.Tags), DataBytes: 1}
	if v.Image != nil && v.State().Consistent { // without a consistent local copy, the new member asks the master for the amount later
		p.DataBytes = max(1, v.DataBytes())
	}
	return s.guard.Promise(ctx, p, []record.ServerID{id}, dryRun)
}

// NewFill returns an empty reservation for the data that some work will write to a volume's copies on the servers.
func (s *Storage) NewFill(id record.VolumeID, servers []record.ServerID, need overcommit.Need) *overcommit.Fill {
	return s.guard.NewFill(id, servers, need)
}

// CopiesInSync returns the servers whose disks must take every write to v.
func CopiesInSync(v *volume.Volume) []record.ServerID {
	r := v.State().Roster
	return slices.DeleteFunc(slices.Clone(r.Copies()), func(id record.ServerID) bool { return !r.HasInSync(id) })
}
