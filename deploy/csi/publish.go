package main

import (
	"context"
	"errors"
	"os"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"
)

// Publishing binds the staged file system or device node to a pod's path.

func (n *node) NodePublishVolume(ctx context.Context, q *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if err := required("volume_id", q.GetVolumeId(), "target_path", q.GetTargetPath()); err != nil {
		return nil, err
	}
	a, err := parseAccess(q.GetVolumeCapability())
	if err != nil {
		return nil, err
	}
	if q.GetStagingTargetPath() == "" {
		return nil, status.Error(codes.FailedPrecondition, "staging_target_path is missing")
	}
	if err := n.refuseWithoutServer(ctx, canonical(q.GetTargetPath())); err != nil {
		return nil, err
	}
	release, err := n.locks.acquire(ctx, q.GetVolumeId())
	if err != nil {
		return nil, err
	}
	defer release()
	if grantsShare(q.GetPublishContext()) {
		return &csi.NodePublishVolumeResponse{}, n.publishShare(q)
	}
	export, err := parseGrant(q.GetVolumeId(), q.GetPublishContext(), a.readOnly)
	if err != nil {
		return nil, err
	}
	staging := canonical(q.GetStagingTargetPath())
	d := n.devices.get(q.GetVolumeId(), staging)
	if d != nil && (!d.usable() || d.Token != export.Token) {
		return nil, lost(d)
	}
	a.readOnly = a.readOnly || q.GetReadonly()
	return &csi.NodePublishVolumeResponse{}, n.publish(d, staging, canonical(q.GetTargetPath()), a)
}

// refuseWithoutServer refuses a new mount at target while the node's server does not run. The pod would start with a volume
// that cannot answer, and then could not stop, although it may hold the room that the server's new pod needs; see pending.go.
// A server that is only slow causes no refusal.
//
// The call neither waits nor reports Unavailable. After that code or an interrupted call, kubelet assumes that the mount
// may exist, and keeps the deleted pod's room until a driver has unpublished it. But the driver may be waiting for that room.
func (n *node) refuseWithoutServer(ctx context.Context, target string) error {
	down := n.ping(ctx)
	if !errors.Is(down, unix.ECONNREFUSED) && !errors.Is(down, unix.ENOENT) {
		return nil
	}
	if table, err := readMounts(); err != nil || table.at(target) != nil {
		return err
	}
	return status.Error(codes.FailedPrecondition, errorText(down))
}

// publish binds the volume to target. d is nil if the volume is not attached.
func (n *node) publish(d *device, staging, target string, a access) error {
	table, err := readMounts()
	if err != nil {
		return err
	}
	own := mountsOf(d, table)
	source := own.staged(staging)
	if source == nil || isNode(source) != a.block {
		return status.Errorf(codes.FailedPrecondition, "the volume is not staged at %s with this capability", staging)
	}
	// A raw device has one write protection for all its pods, whereas each mount of a file system is read-only or
	// writable by itself.
	readOnly := a.readOnly || !a.block && isReadOnly(source)
	protected := false
	if a.block {
		ro, err := attribute(d.top(), "ro")
		protected = ro != 0
		if err != nil {
			return err
		}
	}
	switch m, others := own.at(target), own.except(source.MountPoint, target).withoutStagedNodes(); {
	case m != nil && readOnly == (protected || !a.block && isReadOnly(m)):
		return nil
	case table.at(target) != nil:
		return status.Errorf(codes.AlreadyExists, "%s is mounted with other options, or from another volume", target)
	case len(others) > 0 && a.exclusive:
		return status.Errorf(codes.FailedPrecondition, "volume %s is for a single pod, and is mounted at %s", d.Volume, others[0].MountPoint)
	case len(others) > 0 && a.block && readOnly != protected:
		return status.Errorf(codes.FailedPrecondition, "pods on one node must all use raw volume %s read-only, or all writable", d.Volume)
	}
	if a.block {
		if err := protect(d.top(), readOnly); err != nil {
			return err
		}
	}
	return n.bind(source.MountPoint, target, a.block, readOnly)
}

// bind creates target, as a file or a directory, and binds source to it.
func (n *node) bind(source, target string, file, readOnly bool) (err error) {
	if file {
		var f *os.File
		if f, err = os.OpenFile(target, os.O_CREATE|os.O_RDONLY, 0o600); err == nil {
			err = f.Close()
		}
	} else {
		err = os.MkdirAll(target, 0o750)
	}
	if err != nil {
		return internal(err)
	}
	options := []string{"bind"}
	if readOnly {
		options = append(options, "ro")
	}
	// Pass --no-canonicalize, or mount would replace /dev/dm-0 with its name in /dev/mapper, which mounts.of does not
	// recognize.
	if err := n.mounter.MountSensitiveWithoutSystemdWithMountFlags(source, target, "", options, nil, []string{"--no-canonicalize"}); err != nil {
		_ = mount.CleanupMountPoint(target, n.mounter, true) // the target may be bound already, but not yet read-only
		return internal(err)
	}
	return nil
}

func (n *node) NodeUnpublishVolume(ctx context.Context, q *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if err := required("volume_id", q.GetVolumeId(), "target_path", q.GetTargetPath()); err != nil {
		return nil, err
	}
	release, err := n.locks.acquire(ctx, q.GetVolumeId())
	if err != nil {
		return nil, err
	}
	defer release()
	if m, err := findShare(q.GetVolumeId(), q.GetTargetPath()); err != nil {
		return nil, err
	} else if m != nil {
		return &csi.NodeUnpublishVolumeResponse{}, unpublishShare(ctx, m)
	}
	return &csi.NodeUnpublishVolumeResponse{}, internal(mount.CleanupMountPoint(q.GetTargetPath(), n.mounter, true))
}
