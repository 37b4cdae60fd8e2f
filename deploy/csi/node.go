package main

import (
	"context"
	"log/slog"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"
	"k8s.io/utils/exec"
)

// node implements CSI's node service, which attaches and mounts volumes on this host.
type node struct {
	csi.UnimplementedNodeServer
	cluster
	name      string
	condition bool // report each volume's health as a VolumeCondition of CSI 1.12; set by --volume-condition
	devices   *devices
	mounter   *mount.SafeFormatAndMount
	locks     locks        // serializes the calls for each volume id
	gateway   *nodeGateway // nil without --shares
	calls     shareCalls   // on mounted shares
}

func newNode(ctx context.Context, o options, c cluster, log *slog.Logger) *node {
	ds := &devices{cluster: c, ctx: ctx, node: o.node, nbd: o.nbd, log: log, byKey: map[deviceKey]*device{}}
	ds.adopt()
	return &node{cluster: c, name: o.node, condition: o.condition, devices: ds, mounter: mount.NewSafeFormatAndMount(mount.NewWithoutSystemd(""), exec.New())}
}

func (n *node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	var list []*csi.NodeServiceCapability
	rpcs := []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		csi.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		csi.NodeServiceCapability_RPC_EXPAND_VOLUME,
		csi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
		csi.NodeServiceCapability_RPC_GET_VOLUME_HEALTH,
	}
	if n.condition {
		rpcs = append(rpcs, nodeCondition)
	}
	for _, rpc := range rpcs {
		list = append(list, &csi.NodeServiceCapability{Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: rpc}}})
	}
	return &csi.NodeGetCapabilitiesResponse{Capabilities: list}, nil
}

// NodeGetInfo returns the node's id and topology. It waits for a server that is still starting, because the
// node-driver-registrar exits after an error.
func (n *node) NodeGetInfo(ctx context.Context, _ *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	limit := infoWait
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)-answerEarly)
	}
	waiting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	s, err := n.readServers(ctx)
	for err != nil && clock.Sleep(waiting, keepRetry) {
		s, err = n.readServers(ctx)
	}
	if err != nil {
		return nil, err
	}
	own := s.server(s.Server)
	return &csi.NodeGetInfoResponse{NodeId: nodeID(s.Server, n.name), AccessibleTopology: topologyOf(s.Cluster, own.Place),
		MaxVolumesPerNode: volumesFor(own.MaxConnections)}, nil
}

// volumesFor returns how many volumes a node can use, at one connection each. It leaves a few connections for
// reconnects and for the controller. Zero means no limit, for a server that reports none.
func volumesFor(connections int) int64 {
	return int64(min(connections-min(connections/8, spareConnections), devicesMax))
}

// mountsOf returns the mounts of a volume's device, which may be nil.
func mountsOf(d *device, table mounts) mounts {
	if !d.attached() {
		return nil
	}
	return table.of(d.top())
}

// mounted returns a volume's device, and its mount at a path where it is staged or published. If the node
// has lost the volume, it returns both and an error.
func (n *node) mounted(id, path string) (*device, *mount.MountInfo, error) {
	if err := required("volume_id", id, "volume_path", path); err != nil {
		return nil, nil, err
	}
	table, err := readMounts()
	if err != nil {
		return nil, nil, err
	}
	for _, d := range n.devices.all(id) {
		switch m := mountsOf(d, table).staged(canonical(path)); {
		case m == nil:
		case !d.usable():
			return d, m, lost(d)
		default:
			return d, m, nil
		}
	}
	return nil, nil, status.Errorf(codes.NotFound, "volume %s is not mounted at %s", id, path)
}

const lostText = "this node has lost volume %s, which was unpublished or removed; delete the pods that use it here"

func lost(d *device) error { return status.Errorf(codes.FailedPrecondition, lostText, d.Volume) }

func (n *node) NodeGetVolumeStats(ctx context.Context, q *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	if share, _ := findShare(q.GetVolumeId(), q.GetVolumePath()); share != nil { // mounted reports the error
		return n.shareStats(ctx, share)
	}
	d, m, err := n.mounted(q.GetVolumeId(), q.GetVolumePath())
	var out *csi.NodeGetVolumeStatsResponse
	if err == nil {
		out, err = statsOf(d, m)
	}
	if d == nil || !n.condition {
		return out, err
	}
	list, failed := n.healthProblems(ctx, d.ID)
	if err != nil { // send an empty usage, because kubelet ignores the condition of a response without one
		out = &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{{Unit: csi.VolumeUsage_BYTES}}}
		if len(list) == 0 {
			return nil, err
		}
	}
	return withCondition(out, list), failed
}

func statsOf(d *device, m *mount.MountInfo) (*csi.NodeGetVolumeStatsResponse, error) {
	if isNode(m) {
		sectors, err := attribute(d.top(), "size")
		return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{{Unit: csi.VolumeUsage_BYTES, Total: sectors * sectorBytes}}}, err
	}
	usage, err := usageOf(m.MountPoint)
	return &csi.NodeGetVolumeStatsResponse{Usage: usage}, err
}

func usageOf(path string) ([]*csi.VolumeUsage, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(path, &fs); err != nil {
		return nil, status.Errorf(codes.Internal, "statfs %s: %v", path, err)
	}
	return []*csi.VolumeUsage{
		{Unit: csi.VolumeUsage_BYTES, Total: int64(fs.Blocks) * fs.Frsize, Available: int64(fs.Bavail) * fs.Frsize, Used: int64(fs.Blocks-fs.Bfree) * fs.Frsize},
		{Unit: csi.VolumeUsage_INODES, Total: int64(fs.Files), Available: int64(fs.Ffree), Used: int64(fs.Files - fs.Ffree)},
	}, nil
}

func (n *node) NodeExpandVolume(ctx context.Context, q *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	release, err := n.locks.acquire(ctx, q.GetVolumeId())
	if err != nil {
		return nil, err
	}
	defer release()
	if share, _ := findShare(q.GetVolumeId(), q.GetVolumePath()); share != nil { // mounted reports the error
		return n.checkGrowth(ctx, q.GetVolumeId())
	}
	d, m, err := n.mounted(q.GetVolumeId(), q.GetVolumePath())
	if err != nil {
		return nil, err
	}
	size, err := n.devices.local(d.backendID, d.path).Grow(ctx)
	if err != nil {
		return nil, status.Error(codes.Unavailable, errorText(err))
	}
	if want := q.GetCapacityRange().GetRequiredBytes(); size < want {
		return nil, status.Errorf(codes.OutOfRange, "volume %s has %d bytes, not %d; the controller must expand it first", d.Volume, size, want)
	}
	if d.decrypted() != "" {
		if err := cryptsetup("", "resize", d.mapping()); err != nil {
			return nil, err
		}
	}
	if !isNode(m) {
		err = n.growFileSystem(d)
	}
	return &csi.NodeExpandVolumeResponse{CapacityBytes: size}, err
}

// growFileSystem makes the file system fill its device, unless all its mounts are read-only.
func (n *node) growFileSystem(d *device) error {
	table, err := readMounts()
	for _, m := range table.of(d.top()) {
		if !isReadOnly(&m) {
			_, err := mount.NewResizeFs(n.mounter.Exec).Resize(d.top(), m.MountPoint)
			return internal(err)
		}
	}
	return err
}
