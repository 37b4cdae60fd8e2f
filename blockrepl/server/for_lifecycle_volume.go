package server

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package lifecycle. Does: describes one running volume to it.

// lifecycleVolume adapts a Volume to package lifecycle.
type lifecycleVolume struct{ v *Volume }

func (i lifecycleVolume) Name() string { return i.v.Name() }

func (i lifecycleVolume) ID() record.VolumeID {
	if id := i.v.published.uuid.Load(); id != nil {
		return *id
	}
	return i.v.opt.UUID
}

func (i lifecycleVolume) Entry() datadir.Entry {
	o := i.v.options()
	o.table = o.table || o.UUID.IsZero()
	o.UUID = i.ID()
	if !o.UUID.IsZero() {
		return i.v.s.entryOf(&o)
	}
	o.UUID = record.VolumeID(draw16(i.v.s.opt.Rand)) // it was never created
	e := i.v.s.entryOf(&o)
	e.OwnImage = i.v.img != nil && i.v.img.Blank()
	return e
}

func (i lifecycleVolume) Life(ctx context.Context) (lifecycle.Life, error) {
	status, err := i.v.StatusSoon(ctx)
	return i.v.life(&status), err
}

func (v *Volume) life(status *replica.Status) lifecycle.Life {
	return lifecycle.Life{
		Blank:   status.Blank,
		Born:    !status.Blank && (v.witness || status.Committed > 0),
		Unborn:  status.Committed == 0 && status.Last <= 1, // there is at most the record of its first epoch
		Usable:  !status.Blank && status.Committed > 0 && (status.State == health.Healthy || status.State == health.Degraded),
		Members: status.Config.MemberIDs(), Master: status.Config.Master(),
	}
}

func (i lifecycleVolume) Clients() (names []string) {
	for _, c := range i.v.clients.list() {
		names = append(names, c.info.Identity)
	}
	return names
}
