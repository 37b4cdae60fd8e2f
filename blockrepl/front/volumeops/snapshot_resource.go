package volumeops

import (
	"cmp"
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: /v1/volumes/{name}/snapshots. Does: reads the snapshots, and translates a change. Goes to: snapshots.go,
// on a server that has the volume.

func snapshotOf(at operation.At, b *client.Bookmark) client.SnapshotResource {
	return client.SnapshotResource{Name: b.Name, Held: new(b.Held), Volume: at.Volume, VolumeUUID: at.ID.String(),
		Seq: b.Seq, Time: b.Time, SizeBytes: b.SizeBytes, LeftSeconds: b.LeftSeconds, Lost: b.Lost}
}

// currentSnapshots lists a volume's snapshots, and fails if the list may be outdated.
func (s *service) currentSnapshots(ctx context.Context, at operation.At) (list client.BookmarkList, err error) {
	err = s.throughFailover(ctx, func() error {
		list, err = call(ctx, s, snapshotsOp, at, operation.None{})
		if err == nil && list.Stale {
			return operation.Unavailable(fmt.Errorf("no master can confirm the snapshots of volume %s; see `blockrepl status %[1]s`", at.Volume))
		}
		return err
	})
	return list, orCause(client.CauseUnavailable, err)
}

// volumeSnapshots holds the named snapshots of one volume.
type volumeSnapshots struct {
	at   operation.At
	list []client.SnapshotResource
}

func (s *service) readSnapshots(ctx context.Context, t operation.Target) (volumeSnapshots, error) {
	found, err := s.locate(ctx, t)
	if err != nil {
		return volumeSnapshots{}, err
	}
	all := volumeSnapshots{operation.At{Volume: cmp.Or(found.Name, t.Name), ID: found.ID}, []client.SnapshotResource{}}
	list, err := s.currentSnapshots(ctx, all.at)
	for _, b := range list.Bookmarks {
		if !b.Automatic {
			all.list = append(all.list, snapshotOf(all.at, &b))
		}
	}
	return all, err
}

func (all *volumeSnapshots) find(name string) (client.SnapshotResource, error) {
	for _, one := range all.list {
		if one.Name == name {
			return one, nil
		}
	}
	return client.SnapshotResource{}, fmt.Errorf("%w: volume %s has no snapshot %q", server.ErrNotFound, all.at.Volume, name)
}

// readSnapshot returns the snapshot in the path of in, and its volume.
func (s *service) readSnapshot(ctx context.Context, in *operation.Input) (one client.SnapshotResource, at operation.At, err error) {
	all, err := s.readSnapshots(ctx, in.Target)
	if err == nil {
		one, err = all.find(in.Path["snapshot"])
	}
	return one, all.at, err
}

func (s *service) getSnapshots(ctx context.Context, in *operation.Input) (client.SnapshotList, error) {
	all, err := s.readSnapshots(ctx, in.Target)
	return client.SnapshotList{Snapshots: all.list}, err
}

func (s *service) getSnapshot(ctx context.Context, in *operation.Input) (client.SnapshotResource, error) {
	one, _, err := s.readSnapshot(ctx, in)
	return one, err
}

func (s *service) putSnapshot(ctx context.Context, in *operation.Input, want client.SnapshotResource) (none client.SnapshotResource, err error) {
	name := in.Path["snapshot"]
	if err := cmp.Or(checkSameName(name, want.Name), checkNewName(name)); err != nil {
		return none, err
	}
	all, err := s.readSnapshots(ctx, in.Target)
	if err != nil {
		return none, err
	}
	taken, err := s.changeSnapshot(ctx, in, all.at, client.BookmarkRequest{KeepSeconds: want.KeepSeconds, Hold: want.Held != nil && *want.Held})
	if _, absent := all.find(name); absent == nil {
		err = orCause(client.CauseExists, err)
	}
	return taken, err
}

func (s *service) patchSnapshot(ctx context.Context, in *operation.Input, want client.SnapshotResource) (none client.SnapshotResource, err error) {
	if err := checkSameName(in.Path["snapshot"], want.Name); err != nil {
		return none, err
	}
	if want.KeepSeconds != 0 {
		return none, invalid("keep_seconds is fixed when a snapshot is taken")
	}
	have, at, err := s.readSnapshot(ctx, in)
	if err != nil || want.Held == nil {
		return have, err
	}
	// In a project, an admin's hold must replace an operator's.
	_, inProject := s.host.Server.Directory().Metadata().ProjectOfVolume(at.ID)
	if *want.Held == *have.Held && (!*want.Held || !inProject) {
		return have, nil
	}
	return s.changeSnapshot(ctx, in, at, client.BookmarkRequest{Existing: true, Hold: *want.Held})
}

func (s *service) deleteSnapshot(ctx context.Context, in *operation.Input, _ operation.None) (client.SnapshotResource, error) {
	have, at, err := s.readSnapshot(ctx, in)
	if err != nil {
		return have, err
	}
	removed, err := s.changeSnapshot(ctx, in, at, client.BookmarkRequest{Remove: true, UnlessHeld: true})
	if *have.Held {
		err = orCause(client.CauseHeld, err)
	}
	return removed, err
}

// changeSnapshot sends q for the snapshot in the path of in.
func (s *service) changeSnapshot(ctx context.Context, in *operation.Input, at operation.At, q client.BookmarkRequest) (client.SnapshotResource, error) {
	q.Name = in.Path["snapshot"]
	q.DryRun = in.Flag(operation.DryRun.Name)
	r, err := call(ctx, s, snapshotOp, at, q)
	return snapshotOf(at, &r.Bookmark), err
}
