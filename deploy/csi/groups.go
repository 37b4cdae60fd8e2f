package main

import (
	"context"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A group snapshot consists of snapshots of several volumes that have the same name and are taken at the same instant.

func (*controller) GroupControllerGetCapabilities(context.Context, *csi.GroupControllerGetCapabilitiesRequest) (*csi.GroupControllerGetCapabilitiesResponse, error) {
	rpc := &csi.GroupControllerServiceCapability_RPC{Type: csi.GroupControllerServiceCapability_RPC_CREATE_DELETE_GET_VOLUME_GROUP_SNAPSHOT}
	return &csi.GroupControllerGetCapabilitiesResponse{Capabilities: []*csi.GroupControllerServiceCapability{
		{Type: &csi.GroupControllerServiceCapability_Rpc{Rpc: rpc}}}}, nil
}

func (c *controller) CreateVolumeGroupSnapshot(ctx context.Context, q *csi.CreateVolumeGroupSnapshotRequest) (*csi.CreateVolumeGroupSnapshotResponse, error) {
	ids := slices.Compact(slices.Sorted(slices.Values(q.GetSourceVolumeIds())))
	if err := required("name", q.GetName()); err != nil {
		return nil, err
	}
	if len(ids) == 0 || len(ids) > client.GroupMax {
		return nil, invalid("source_volume_ids has %d volumes: want 1 to %d", len(ids), client.GroupMax)
	}
	if err := noParameters(q.GetParameters()); err != nil {
		return nil, err
	}
	stem := groupStem(q.GetName())
	name := stem + groupMembers(ids)
	release, err := c.locks.acquire(ctx, append([]string{stem}, ids...)...)
	if err != nil {
		return nil, err
	}
	defer release()
	s, err := c.readVolumes(ctx, ids...)
	if err != nil {
		return nil, err
	}
	volumes := make([]*client.ClusterVolume, len(ids))
	for i, id := range ids {
		if volumes[i], err = c.lookUp(ctx, s, id); err != nil {
			return nil, err
		}
	}
	if err := c.checkFree(ctx, s, func(_ *client.ClusterVolume, b string) bool { return strings.HasPrefix(b, stem) && b != name }); err != nil {
		return nil, err
	}
	snapshots, err := c.ensureGroup(ctx, volumes, name)
	if err != nil {
		return nil, err
	}
	return &csi.CreateVolumeGroupSnapshotResponse{GroupSnapshot: groupOf(name, snapshots)}, nil
}

// ensureGroup returns the snapshots of a group, and takes them unless every volume already has a snapshot with that
// name. A complete set is consistent, because the servers name the snapshots only after they have proven that all show
// the same instant.
func (c cluster) ensureGroup(ctx context.Context, volumes []*client.ClusterVolume, name string) (snapshots []*csi.Snapshot, err error) {
	q := client.GroupSnapshotRequest{Name: name}
	for _, v := range volumes {
		q.Volumes = append(q.Volumes, v.Name)
		if b, ok, err := c.existing(ctx, v, name); err != nil {
			return nil, err
		} else if ok {
			snapshots = append(snapshots, snapshotOf(v, b))
		}
	}
	if len(snapshots) == len(volumes) {
		return snapshots, nil
	}
	if len(snapshots) > 0 { // an earlier attempt was interrupted
		if _, err := c.admin.GroupSnapshot(ctx, client.GroupSnapshotRequest{Name: name, Volumes: q.Volumes, Remove: true, AsPlatform: true}); err != nil {
			return nil, rpcError(err, codes.Unavailable)
		}
	}
	r, err := c.admin.GroupSnapshot(ctx, q)
	snapshots = nil
	for i, taken := range r.Snapshots {
		snapshots = append(snapshots, snapshotOf(volumes[i], taken.Snapshot))
	}
	return snapshots, rpcError(err, codes.Unavailable)
}

func groupOf(name string, snapshots []*csi.Snapshot) *csi.VolumeGroupSnapshot {
	ready := !slices.ContainsFunc(snapshots, func(s *csi.Snapshot) bool { return !s.GetReadyToUse() })
	return &csi.VolumeGroupSnapshot{GroupSnapshotId: name, Snapshots: snapshots, CreationTime: snapshots[0].CreationTime, ReadyToUse: ready}
}

// checkGroup returns an error unless the snapshots are exactly those of the group.
func checkGroup(group string, snapshots []string) error {
	if err := required("group_snapshot_id", group); err != nil {
		return err
	}
	if !strings.HasPrefix(group, groupPrefix) {
		return status.Errorf(codes.NotFound, "no group snapshot has the id %q", group)
	}
	var volumes []string
	for _, text := range snapshots {
		id, err := parseSnapshotID(text)
		if err != nil || id.name != group {
			return invalid("snapshot %q does not belong to group snapshot %s", text, group)
		}
		volumes = append(volumes, id.volume)
	}
	if !strings.HasSuffix(group, "."+groupMembers(volumes)) {
		return invalid("snapshot_ids does not list each snapshot of group snapshot %s once", group)
	}
	return nil
}

func (c *controller) GetVolumeGroupSnapshot(ctx context.Context, q *csi.GetVolumeGroupSnapshotRequest) (*csi.GetVolumeGroupSnapshotResponse, error) {
	if err := checkGroup(q.GetGroupSnapshotId(), q.GetSnapshotIds()); err != nil {
		return nil, err
	}
	if len(q.GetSnapshotIds()) == 0 {
		return nil, invalid("snapshot_ids is missing")
	}
	s, err := c.readVolumes(ctx, q.GetSnapshotIds()...)
	if err != nil {
		return nil, err
	}
	var snapshots []*csi.Snapshot
	for _, id := range q.GetSnapshotIds() {
		v, b, err := c.lookUpSnapshot(ctx, s, id)
		if err != nil {
			return nil, err
		}
		snapshots = append(snapshots, snapshotOf(v, b))
	}
	return &csi.GetVolumeGroupSnapshotResponse{GroupSnapshot: groupOf(q.GetGroupSnapshotId(), snapshots)}, nil
}

func (c *controller) DeleteVolumeGroupSnapshot(ctx context.Context, q *csi.DeleteVolumeGroupSnapshotRequest) (*csi.DeleteVolumeGroupSnapshotResponse, error) {
	err := checkGroup(q.GetGroupSnapshotId(), q.GetSnapshotIds())
	if err == nil {
		err = c.deleteSnapshots(ctx, q.GetSnapshotIds()...)
	}
	return &csi.DeleteVolumeGroupSnapshotResponse{}, unlessGone(err)
}
