package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: /v1/volumes/{name}/snapshots. Does: reads the snapshots, and checks the form of a change. Goes to:
// snapshots.go.

func snapshotOf(at operation.At, b *client.Snapshot) client.SnapshotResource {
	return client.SnapshotResource{Name: b.Name, Held: new(b.Held), Volume: at.Volume, VolumeUUID: at.ID.String(),
		Seq: b.Seq, Time: b.Time, SizeBytes: b.SizeBytes, LeftSeconds: b.LeftSeconds, Lost: b.Lost,
		Servers: &b.Servers, Schedule: b.Schedule, Automatic: b.Automatic, AdminHeld: b.AdminHeld, Followed: b.Followed, UsedBytes: b.UsedBytes}
}

// currentSnapshots lists a volume's snapshots, and fails if the list may be outdated.
func (s *service) currentSnapshots(ctx context.Context, at operation.At) (list client.VolumeSnapshots, err error) {
	err = s.throughFailover(ctx, func() error {
		list, err = call(ctx, s, snapshotsOp, at, operation.None{})
		if err == nil && list.Stale {
			return operation.Unavailable(finding.Errorf("no master can confirm the snapshots of volume %s; see `%v`", at.Volume, finding.Run("status", at.Volume)))
		}
		return err
	})
	if client.IsRefusal(err) && !operation.IsExplicit(client.CauseOf(err)) {
		err = operation.Unavailable(err)
	}
	return list, err
}

func (s *service) getSnapshots(ctx context.Context, in *operation.Input) (client.SnapshotList, error) {
	named := client.SnapshotList{Snapshots: []client.SnapshotResource{}}
	found, err := s.locate(ctx, in.Target)
	if err != nil {
		return named, err
	}
	at := operation.At{Volume: cmp.Or(found.Name, in.Target.Name), ID: found.ID}
	list, err := s.currentSnapshots(ctx, at)
	for _, b := range list.Snapshots {
		if !b.Automatic {
			named.Snapshots = append(named.Snapshots, snapshotOf(at, &b))
		}
	}
	return named, err
}

func (s *service) getSnapshot(ctx context.Context, in *operation.Input) (none client.SnapshotResource, err error) {
	list, err := s.getSnapshots(ctx, in)
	if err != nil {
		return none, err
	}
	for _, one := range list.Snapshots {
		if one.Name == in.Path["snapshot"] {
			return one, nil
		}
	}
	return none, fmt.Errorf("%w: volume %s has no snapshot %q", server.ErrNotFound, in.Target.Name, in.Path["snapshot"])
}

func (s *service) putSnapshot(ctx context.Context, v *volume.Volume, want client.SnapshotResource) (none client.SnapshotResource, err error) {
	name := operation.InputOf(ctx).Path["snapshot"]
	if err := checkSameName(name, want.Name); err != nil {
		return none, err
	}
	return s.changeSnapshot(ctx, v, client.SnapshotRequest{KeepSeconds: want.KeepSeconds, Hold: want.Held != nil && *want.Held})
}

func (s *service) patchSnapshot(ctx context.Context, v *volume.Volume, want client.SnapshotResource) (none client.SnapshotResource, err error) {
	in := operation.InputOf(ctx)
	if err := checkSameName(in.Path["snapshot"], want.Name); err != nil {
		return none, err
	}
	if want.KeepSeconds != 0 {
		return none, invalid("keep_seconds is fixed when a snapshot is taken")
	}
	if want.Held == nil {
		return s.getSnapshot(ctx, in)
	}
	return s.changeSnapshot(ctx, v, client.SnapshotRequest{Existing: true, Hold: *want.Held})
}

func (s *service) deleteSnapshot(ctx context.Context, v *volume.Volume, _ operation.None) (client.SnapshotResource, error) {
	return s.changeSnapshot(ctx, v, client.SnapshotRequest{Remove: true, AsPlatform: operation.InputOf(ctx).Has(asPlatform)})
}

// changeSnapshot runs q for the snapshot in the request's path.
func (s *service) changeSnapshot(ctx context.Context, v *volume.Volume, q client.SnapshotRequest) (client.SnapshotResource, error) {
	in := operation.InputOf(ctx)
	q.Name, q.DryRun = in.Path["snapshot"], in.DryRun
	seq, err := strconv.ParseUint(cmp.Or(in.Query.Get(shownSeq.Name), "0"), 10, 64)
	if err != nil {
		return client.SnapshotResource{}, invalid("seq %q: want the seq of a snapshot", in.Query.Get(shownSeq.Name))
	}
	q.Seq = seq
	r, err := s.snapshot(ctx, v, q)
	return snapshotOf(operation.At{Volume: v.Name(), ID: v.UUID()}, &r.Snapshot), err
}
