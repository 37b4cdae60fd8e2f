package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/container-storage-interface/spec/lib/go/csi"
	mount "k8s.io/mount-utils"
)

// The controller reports a volume's state on the servers. A node reports only its own access to it.

// healthProblems lists what is wrong with a volume, the worst first.
type healthProblems = []*csi.VolumeHealth_VolumeHealthEntry

func healthProblem(kind csi.VolumeHealthErrorType, reason, format string, args ...any) *csi.VolumeHealth_VolumeHealthEntry {
	return &csi.VolumeHealth_VolumeHealthEntry{Status: kind, Reason: reason, Message: fmt.Sprintf(format, args...)}
}

func (s *clusterState) healthProblemsOf(v *client.ClusterVolume) (list healthProblems) {
	if slices.ContainsFunc(v.Scrubs, func(scrub client.ServerScrub) bool { return scrub.LostBytes > 0 }) {
		list = append(list, healthProblem(csi.VolumeHealthErrorType_DATA_LOSS, "BlocksLost", "volume %s has damaged blocks that no copy can replace", v.Name))
	}
	if share := s.shareOf(v); share != nil && share.State == client.ShareUnserved {
		list = append(list, healthProblem(csi.VolumeHealthErrorType_INACCESSIBLE, "ShareDown", "%s", shareText(share)))
	}
	switch v.State {
	case client.StateHealthy:
		return list
	case client.StateDegraded, client.StateCatchingUp, client.StateResyncing:
		return append(list, healthProblem(csi.VolumeHealthErrorType_DEGRADED, "Degraded", "%s", stateText(v)))
	}
	return append(list, healthProblem(csi.VolumeHealthErrorType_INACCESSIBLE, "NotServing", "%s", stateText(v)))
}

// stateText describes a volume that is not healthy.
func stateText(v *client.ClusterVolume) string {
	return fmt.Sprintf("volume %s is %s: %s; see `%v`", v.Name, v.State, v.Reason, finding.Run("status", v.Name))
}

// inspect returns the volume with an id, and the cluster's state. Unlike find, it also returns a volume that is
// unreachable.
func (c cluster) inspect(ctx context.Context, id string) (*client.ClusterVolume, *clusterState, error) {
	if err := required("volume_id", id); err != nil {
		return nil, nil, err
	}
	v, s, err := c.find(ctx, id)
	if s != nil && s.VolumeByID(id) != nil {
		return s.VolumeByID(id), s, nil
	}
	return v, s, err
}

func (c *controller) ControllerGetVolumeHealth(ctx context.Context, q *csi.ControllerGetVolumeHealthRequest) (*csi.ControllerGetVolumeHealthResponse, error) {
	v, s, err := c.inspect(ctx, q.GetVolumeId())
	if err != nil {
		return nil, err
	}
	return &csi.ControllerGetVolumeHealthResponse{VolumeHealth: &csi.VolumeHealth{VolumeId: v.UUID, HealthStatuses: s.healthProblemsOf(v)}}, nil
}

// ControllerListVolumeHealth includes the volumes that an operator has made, since a PersistentVolume may name one.
func (c *controller) ControllerListVolumeHealth(ctx context.Context, q *csi.ControllerListVolumeHealthRequest) (*csi.ControllerListVolumeHealthResponse, error) {
	entries := func(s *clusterState) (ailing []*csi.VolumeHealth, _ error) {
		for i := range s.ClusterVolumes {
			v := &s.ClusterVolumes[i]
			if list := s.healthProblemsOf(v); len(list) > 0 && claimable(v) {
				ailing = append(ailing, &csi.VolumeHealth{VolumeId: v.UUID, HealthStatuses: list})
			}
		}
		return ailing, nil
	}
	list, next, err := listPage(ctx, c.cluster, entries, (*csi.VolumeHealth).GetVolumeId, q.GetStartingToken(), q.GetMaxEntries())
	return &csi.ControllerListVolumeHealthResponse{Entries: list, NextToken: next}, err
}

// claimable reports whether a PersistentVolume may refer to the volume: it has a uuid, and is not an unfinished clone,
// restore or import.
func claimable(v *client.ClusterVolume) bool {
	return volumeID.MatchString(v.UUID) && !strings.HasSuffix(v.Name, client.PartialSuffix)
}

func (n *node) NodeGetVolumeHealth(ctx context.Context, q *csi.NodeGetVolumeHealthRequest) (*csi.NodeGetVolumeHealthResponse, error) {
	if err := required("volume_id", q.GetVolumeId()); err != nil {
		return nil, err
	}
	list, err := n.healthProblems(ctx, q.GetVolumeId())
	return &csi.NodeGetVolumeHealthResponse{VolumeHealth: &csi.VolumeHealth{VolumeId: q.GetVolumeId(), HealthStatuses: list}}, err
}

// healthProblems returns the problems with this node's access to a volume. It reads the mount table instead of touching the
// volume's file system, which may hang. Only a share is asked, with a time limit.
func (n *node) healthProblems(ctx context.Context, id string) (healthProblems, error) {
	table, err := readMounts()
	if err != nil {
		return nil, err
	}
	for _, m := range table {
		if mounted, _, ok := mountedShare(&m); ok && mounted == id {
			_, err := n.statShare(ctx, &m)
			return shareProblems(&m, err), nil
		}
	}
	aborted := func(m mount.MountInfo) bool {
		return !isNode(&m) && !isReadOnly(&m) && (slices.Contains(m.SuperOptions, "ro") || slices.Contains(m.SuperOptions, "emergency_ro"))
	}
	for _, d := range n.devices.all(id) {
		switch {
		case !d.usable():
			return healthProblems{healthProblem(csi.VolumeHealthErrorType_INACCESSIBLE, "Lost", lostText, d.Volume)}, nil
		case slices.ContainsFunc(mountsOf(d, table), aborted):
			return healthProblems{healthProblem(csi.VolumeHealthErrorType_DEGRADED, "ReadOnly",
				"the file system of volume %s has become read-only; see dmesg on this node, and delete the pods that use it", d.Volume)}, nil
		}
	}
	if err := n.ping(ctx); err != nil {
		return healthProblems{healthProblem(csi.VolumeHealthErrorType_INACCESSIBLE, "ServerDown", "requests wait: %v", err)}, nil
	}
	return nil, nil
}
