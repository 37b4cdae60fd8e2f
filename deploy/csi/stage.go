package main

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"
)

// Staging attaches the volume, opens its encryption, and mounts its file system on the staging directory. For a raw
// volume it binds the device's node to a file in that directory instead.

func stagedNode(staging string) string { return filepath.Join(staging, "device") }

// staged returns the mount of either kind in a staging directory, or nil.
func (t mounts) staged(staging string) *mount.MountInfo {
	return cmp.Or(t.at(staging), t.at(stagedNode(staging)))
}

func (n *node) NodeStageVolume(ctx context.Context, q *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	if err := required("volume_id", q.GetVolumeId(), "staging_target_path", q.GetStagingTargetPath()); err != nil {
		return nil, err
	}
	a, err := parseAccess(q.GetVolumeCapability())
	if err != nil {
		return nil, err
	}
	export, err := parseGrant(q.GetVolumeId(), q.GetPublishContext(), a.readOnly)
	if err != nil {
		return nil, err
	}
	passphrase, err := parsePassphrase(q, a)
	if err != nil {
		return nil, err
	}
	release, err := n.locks.acquire(ctx, q.GetVolumeId())
	if err != nil {
		return nil, err
	}
	defer release()
	return &csi.NodeStageVolumeResponse{}, n.stage(ctx, export, canonical(q.GetStagingTargetPath()), a, passphrase)
}

// parsePassphrase returns the passphrase of an encrypted volume, and "" for any other.
func parsePassphrase(q *csi.NodeStageVolumeRequest, a access) (string, error) {
	switch encryption := q.GetVolumeContext()[encryptionKey]; {
	case encryption == "" || encryption == "off":
		return "", nil
	case encryption != luks:
		return "", invalid("encryption %q: want luks or off", encryption)
	case a.shared:
		return "", errSharedLUKS
	case q.GetSecrets()[passphraseKey] == "":
		return "", invalid("the volume is encrypted, but the node-stage secret has no key %q", passphraseKey)
	}
	return q.GetSecrets()[passphraseKey], nil
}

func (n *node) stage(ctx context.Context, export client.ExportName, staging string, a access, passphrase string) error {
	d, err := n.deviceFor(ctx, export, staging)
	if err != nil {
		return err
	}
	table, err := readMounts()
	if err != nil {
		return err
	}
	switch m := table.staged(staging); {
	case m == nil:
		err = n.mountStaging(d, staging, a, passphrase)
	case mountsOf(d, table).staged(staging) == nil:
		err = status.Errorf(codes.AlreadyExists, "something else is mounted at %s", staging)
	case isNode(m) != a.block || a.fs != "" && a.fs != m.FsType:
		return status.Errorf(codes.AlreadyExists, "volume %s is staged with another capability", d.Volume)
	}
	if err == nil && !a.block {
		err = n.growFileSystem(d) // the volume may be larger than its snapshot, or was expanded while unused
	}
	if err != nil {
		// The orchestrator does not unstage after a final error. If this fails too, the next call continues.
		_ = n.unstage(d.ID, staging)
	}
	return err
}

// deviceFor returns the device with this grant, and attaches it if necessary. A device with an earlier grant is never
// reused: another node may have written since, which makes its caches wrong.
func (n *node) deviceFor(ctx context.Context, export client.ExportName, staging string) (*device, error) {
	switch d := n.devices.get(export.ID); {
	case d == nil:
	case d.usable() && d.Token == export.Token && d.ReadOnly == export.ReadOnly:
		return d, nil
	case d.usable() && (d.ReadOnly || export.ReadOnly):
		return nil, status.Errorf(codes.AlreadyExists, "volume %s is staged with another access mode", d.Volume)
	case d.usable() && d.Token > export.Token:
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is staged with a newer grant than that of this request", d.Volume)
	}
	if err := n.unstage(export.ID, staging); err != nil {
		return nil, err
	}
	return n.devices.attach(ctx, export)
}

func (n *node) mountStaging(d *device, staging string, a access, passphrase string) error {
	if err := protect(d.path, false); err != nil { // the setting outlives the device's previous volume
		return err
	}
	if passphrase != "" {
		if err := n.openLUKS(d, passphrase); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(staging, 0o750); err != nil {
		return internal(err)
	}
	if a.block {
		return n.bindRaw(d, staging)
	}
	return n.mountFileSystem(d, staging, a)
}

func (n *node) bindRaw(d *device, staging string) error {
	top, err := diskAt(d.top())
	if err == nil && !d.ReadOnly {
		err = top.eraseFlag() // it would mark the pod's data as the remains of a mkfs
	}
	if err != nil {
		return err
	}
	return n.bind(top.path, stagedNode(staging), true, false)
}

// mountFileSystem does not use the library's FormatAndMount, which would format on blkid's word alone.
func (n *node) mountFileSystem(d *device, staging string, a access) error {
	want := cmp.Or(a.fs, "ext4")
	fsType, err := n.formatOnce(d, want, func(path string) error { return mkfs(want, path) })
	switch {
	case err != nil:
		return err
	case a.fs != "" && a.fs != fsType, mkfsOptions[fsType] == nil:
		return status.Errorf(codes.FailedPrecondition, "volume %s holds %s, and not %s; use a storage class like that of its source", d.Volume, fsType, cmp.Or(a.fs, "ext4 or xfs"))
	}
	var options []string
	if fsType == "xfs" {
		options = append(options, "nouuid") // a clone has the UUID of its source
	}
	if a.readOnly {
		options = append(options, "ro")
	} else if !slices.Contains(a.flags, "ro") {
		if err := fsck(d.top()); err != nil {
			return err
		}
	}
	err = n.mounter.MountSensitive(d.top(), staging, fsType, options, a.flags)
	if err != nil && a.readOnly && !slices.Contains(a.flags, "norecovery") {
		return status.Errorf(codes.Internal, "%v; if it is a copy of a mounted volume, mount it once as ReadWriteOnce to replay its journal", err)
	}
	return internal(err)
}

func (n *node) NodeUnstageVolume(ctx context.Context, q *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if err := required("volume_id", q.GetVolumeId(), "staging_target_path", q.GetStagingTargetPath()); err != nil {
		return nil, err
	}
	release, err := n.locks.acquire(ctx, q.GetVolumeId())
	if err != nil {
		return nil, err
	}
	defer release()
	return &csi.NodeUnstageVolumeResponse{}, n.unstage(q.GetVolumeId(), canonical(q.GetStagingTargetPath()))
}

// unstage undoes any part of stage.
func (n *node) unstage(id, staging string) error {
	d := n.devices.get(id)
	table, err := readMounts()
	if err != nil {
		return err
	}
	own := mountsOf(d, table)
	if published := own.except(staging, stagedNode(staging)); len(published) > 0 {
		return status.Errorf(codes.FailedPrecondition, "volume %s is still mounted at %s", d.Volume, published[0].MountPoint)
	}
	switch m := table.staged(staging); {
	case m == nil:
		// The file is left if the host restarted.
		if err := os.Remove(stagedNode(staging)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return internal(err)
		}
	case own.staged(staging) == nil && !orphaned(m): // another volume's
	case isNode(m):
		err = mount.CleanupMountPoint(m.MountPoint, n.mounter, true)
	default:
		err = n.mounter.Unmount(m.MountPoint)
	}
	if err != nil || d == nil {
		return internal(err)
	}
	if d.attached() && d.decrypted() != "" {
		if err := cryptsetup("", "close", d.mapping()); err != nil {
			return err
		}
	}
	return n.devices.detach(d)
}

// orphaned reports whether m binds the node of a detached device. A raw device that loses its volume while no process
// has it open is detached at once.
func orphaned(m *mount.MountInfo) bool {
	sectors, err := attribute(m.Root, "size")
	return isNode(m) && (err != nil || sectors == 0)
}
