package uploader

import (
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume that opens. Does: makes a Switch the volume's Tailer, and reads the volume's state for it.
// Goes to: service.go.

// NewTailer returns the Switch of v. It serves as volume.Host.NewTailer.
func (s *Service) NewTailer(v volume.Tailed) volume.Tailer {
	h := v.Host
	return newSwitch(Volume{v}, Host{
		Cluster: h.Cluster, Self: h.ID, Service: s, Jobs: v.Jobs, Image: v.Image, Applier: v.Applier,
		SnapshotStore: v.SnapshotStore, PointInTime: v.PointInTime(), KeepBytes: v.KeepBytes, Wall: h.Wall, Logger: v.Logger, Gate: h.Pacer.NewGate(pacer.Drain),
		Recheck: func(ctx context.Context, list []record.Extent) (bool, error) { return v.Scrubber.Recheck(ctx, list) },
		Has: func(id record.VolumeID) bool {
			return slices.ContainsFunc(h.All(), func(o *volume.Volume) bool { return o.UUID() == id })
		},
	})
}

// Of returns the Switch of v, or nil if v has no image.
func Of(v *volume.Volume) *Switch {
	s, _ := v.Tailer().(*Switch)
	return s
}

// Advise amends each finding that advises removing a snapshot: if the archive has the snapshot, the advice then
// begins with a restore. Removing the snapshot would allow pruning to delete that last copy from the archive.
func (s *Switch) Advise(found []transfer.Finding) {
	for i, f := range found {
		if f.GivesUp != "" && s.Covers(f.GivesUp) {
			found[i].Next = finding.Advise("the archive has the snapshot only until the snapshot is removed, so first save it as a volume: %v; %v",
				finding.Run("backup restore", "NEW", "--source", s.v.Name(), "--at", f.GivesUp), f.Next)
		}
	}
}

// Volume is the running volume on this server.
type Volume struct{ volume.Tailed }

// Suspect reports whether a scrub found that the local image may be damaged.
func (v Volume) Suspect() bool { return v.Scrubber.Finding().Suspect() }

// Restoring reports whether the job that owns the volume is an unfinished restore, and no client has written.
func (v Volume) Restoring(ctx context.Context) bool {
	table, _ := v.Writers(ctx) // after an error the map is empty, and the result is false
	for identity := range table {
		if !writers.IsPopulating(identity) {
			return false
		}
	}
	job := writers.Owner(table)
	return job != nil && job.Kind == writers.JobRestore && !job.Done
}

// AwaitsActivation reports whether the volume is a standby, or may become one again because its activation has yet to
// commit.
func (v Volume) AwaitsActivation() bool {
	s := v.Standby()
	return s.IsStandby() || s != nil && s.Ended > v.State().Committed
}

// Succeeds returns the archived volume, and the record number in it, that v replaced when it was activated
// from a standby. It returns nil if the volume was never activated.
func Succeeds(v *volume.Volume) *archive.Origin {
	s := v.Standby()
	if s == nil || s.Activated == 0 {
		return nil
	}
	o := &archive.Origin{Volume: s.Source.Volume, Time: time.Unix(0, s.Activated).UTC(), Successor: true, Family: s.Family, Generation: s.Generation, Since: s.Ended}
	if s.Has.Volume == o.Volume {
		o.Number = s.Has.Seq
	}
	return o
}
