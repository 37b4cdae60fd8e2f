package main

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// A snapshot that the driver takes never expires. If its content is lost, it stays listed as not ready until it is
// deleted.

func snapshotOf(v *client.ClusterVolume, b client.Snapshot) *csi.Snapshot {
	s := &csi.Snapshot{SnapshotId: snapshotID{v.UUID, b.Name, b.Seq}.String(), SourceVolumeId: v.UUID,
		SizeBytes: b.SizeBytes, CreationTime: timestamppb.New(b.Time), ReadyToUse: !b.Lost}
	if strings.HasPrefix(b.Name, groupPrefix) {
		s.GroupSnapshotId = b.Name
	}
	return s
}

func (c *controller) CreateSnapshot(ctx context.Context, q *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	if err := required("name", q.GetName(), "source_volume_id", q.GetSourceVolumeId()); err != nil {
		return nil, err
	}
	if err := noParameters(q.GetParameters()); err != nil {
		return nil, err
	}
	name := snapshotName(q.GetName())
	release, err := c.locks.acquire(ctx, name, q.GetSourceVolumeId())
	if err != nil {
		return nil, err
	}
	defer release()
	v, s, err := c.find(ctx, q.GetSourceVolumeId())
	if err != nil {
		return nil, err
	}
	if err := c.checkFree(ctx, s, func(at *client.ClusterVolume, b string) bool { return b == name && at.UUID != v.UUID }); err != nil {
		return nil, err
	}
	b, err := c.ensureSnapshot(ctx, v, client.SnapshotRequest{Name: name})
	return &csi.CreateSnapshotResponse{Snapshot: snapshotOf(v, b)}, err
}

func noParameters(parameters map[string]string) error {
	for key := range parameters {
		if !strings.HasPrefix(key, kubernetesPrefix) {
			return invalid("parameter %q: snapshots have none", key)
		}
	}
	return nil
}

// checkFree returns AlreadyExists if an existing snapshot conflicts with the name of a new one. It checks only the
// volumes of s and scannedMax others, and skips volumes that do not answer in time. A missed duplicate name harms
// nothing, whereas one sick volume must not block the snapshots of all others.
func (c cluster) checkFree(ctx context.Context, s *clusterState, conflicts func(v *client.ClusterVolume, name string) bool) error {
	ctx, cancel := context.WithTimeout(ctx, scanWait)
	defer cancel()
	volumes := slices.Clone(s.ClusterVolumes)
	others, _ := c.admin.VolumePage(ctx, client.ListQuery{Limit: scannedMax})
	for _, line := range others.Volumes[:min(len(others.Volumes), scannedMax)] {
		if s.VolumeByID(line.UUID) == nil {
			volumes = append(volumes, client.ClusterVolume{Name: line.Name, UUID: line.UUID})
		}
	}
	lists, _ := c.scan(ctx, volumes)
	for i, list := range lists {
		for _, b := range list {
			if v := &volumes[i]; conflicts(v, b.Name) {
				return status.Errorf(codes.AlreadyExists, "the requested name belongs to snapshot %s of volume %s", b.Name, v.Name)
			}
		}
	}
	return nil
}

// scan returns the snapshots of each volume, and the first error.
func (c cluster) scan(ctx context.Context, volumes []client.ClusterVolume) ([][]client.Snapshot, error) {
	lists := make([][]client.Snapshot, len(volumes))
	var all errgroup.Group
	all.SetLimit(scanParallel)
	for i := range volumes {
		all.Go(func() (err error) {
			lists[i], err = c.currentSnapshots(ctx, &volumes[i])
			return err
		})
	}
	return lists, all.Wait()
}

// currentSnapshots returns the snapshots of a volume, and an error if the list may be out of date.
func (c cluster) currentSnapshots(ctx context.Context, v *client.ClusterVolume) ([]client.Snapshot, error) {
	list, err := c.admin.ByID(v.UUID).Snapshots(ctx, v.Name)
	return list.Snapshots, rpcError(cmp.Or(err, list.CheckCurrent()), codes.Unavailable)
}

// ensureSnapshot returns the snapshot that q names, and takes it first if the volume lacks it.
func (c cluster) ensureSnapshot(ctx context.Context, v *client.ClusterVolume, q client.SnapshotRequest) (client.Snapshot, error) {
	if b, ok, err := c.existing(ctx, v, q.Name); ok || err != nil {
		return b, err
	}
	r, err := c.admin.ByID(v.UUID).Snapshot(ctx, v.Name, q)
	return r.Snapshot, rpcError(err, codes.Unavailable)
}

// existing returns the volume's snapshot with that name. If there is none, it returns an error if the volume already
// has snapshotsMax named snapshots.
func (c cluster) existing(ctx context.Context, v *client.ClusterVolume, name string) (_ client.Snapshot, ok bool, _ error) {
	list, err := c.admin.ByID(v.UUID).Snapshots(ctx, v.Name)
	named := 0
	for _, b := range list.Snapshots {
		if b.Name == name {
			return b, true, nil
		}
		if !b.Automatic {
			named++
		}
	}
	if named >= snapshotsMax {
		return client.Snapshot{}, false, status.Errorf(codes.ResourceExhausted, "volume %s has %d snapshots; delete some", v.Name, named)
	}
	return client.Snapshot{}, false, rpcError(err, codes.Unavailable)
}

func (c *controller) DeleteSnapshot(ctx context.Context, q *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	if err := required("snapshot_id", q.GetSnapshotId()); err != nil {
		return nil, err
	}
	if id, err := parseSnapshotID(q.GetSnapshotId()); err == nil && strings.HasPrefix(id.name, groupPrefix) {
		return nil, invalid("the snapshot belongs to group snapshot %s; delete that", id.name)
	}
	return &csi.DeleteSnapshotResponse{}, c.deleteSnapshots(ctx, q.GetSnapshotId())
}

func (c *controller) deleteSnapshots(ctx context.Context, ids ...string) error {
	if i := slices.IndexFunc(ids, c.jobs.reads); i >= 0 {
		return status.Errorf(codes.FailedPrecondition, "a volume is being restored from snapshot %s", ids[i])
	}
	s, err := c.readVolumes(ctx, ids...)
	if err != nil {
		return err
	}
	var all errgroup.Group // one failure does not stop the others
	all.SetLimit(scanParallel)
	for _, id := range ids {
		all.Go(func() error {
			v, b, err := c.lookUpSnapshot(ctx, s, id)
			if err != nil {
				return unlessGone(err)
			}
			if err := checkAdminHolds(v, b); err != nil {
				return err
			}
			_, err = c.admin.ByID(v.UUID).Snapshot(ctx, v.Name, client.SnapshotRequest{Name: b.Name, Remove: true, AsPlatform: true})
			return rpcError(err, codes.Unavailable)
		})
	}
	return all.Wait()
}

func (c *controller) ListSnapshots(ctx context.Context, q *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error) {
	snapshots, next, err := c.pageOfSnapshots(ctx, q)
	out := &csi.ListSnapshotsResponse{NextToken: next}
	for _, snapshot := range snapshots {
		out.Entries = append(out.Entries, &csi.ListSnapshotsResponse_Entry{Snapshot: snapshot})
	}
	return out, err
}

// pageOfSnapshots returns the snapshots that q asks for, and the next token.
func (c cluster) pageOfSnapshots(ctx context.Context, q *csi.ListSnapshotsRequest) ([]*csi.Snapshot, string, error) {
	volume := q.GetSourceVolumeId()
	id := q.GetSnapshotId()
	if volume == "" && id == "" {
		entries := func(s *clusterState) ([]*csi.Snapshot, error) { return c.snapshots(ctx, s, "", "") }
		return listPage(ctx, c, entries, (*csi.Snapshot).GetSnapshotId, q.GetStartingToken(), q.GetMaxEntries())
	}
	s, err := c.readVolumes(ctx, volume, id)
	if err != nil {
		return nil, "", err
	}
	list, err := c.snapshots(ctx, s, volume, id)
	if unlessGone(err) != nil {
		return nil, "", err
	}
	return page(list, (*csi.Snapshot).GetSnapshotId, q.GetStartingToken(), q.GetMaxEntries())
}

// snapshots lists the snapshots that the driver has taken, of one volume if volume is set. If id is set, it returns
// only that snapshot, even if an operator took it.
func (c cluster) snapshots(ctx context.Context, s *clusterState, volume, id string) (list []*csi.Snapshot, err error) {
	if id != "" {
		v, b, err := c.lookUpSnapshot(ctx, s, id)
		if err != nil || volume != "" && volume != v.UUID {
			return nil, err
		}
		snapshot := snapshotOf(v, b)
		snapshot.SnapshotId = id // repeat the caller's id, which may lack the record number
		return []*csi.Snapshot{snapshot}, nil
	}
	volumes := s.ClusterVolumes
	if volume != "" {
		v, err := c.lookUp(ctx, s, volume)
		if err != nil {
			return nil, err
		}
		volumes = []client.ClusterVolume{*v}
	}
	all, err := c.scan(ctx, volumes)
	for i, taken := range all {
		for _, b := range taken {
			if ownSnapshot(b.Name) {
				list = append(list, snapshotOf(&volumes[i], b))
			}
		}
	}
	return list, err
}
