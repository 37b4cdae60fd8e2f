package main

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"
)

// Staging attaches the volume, opens its encryption, and mounts its file system on the staging directory. For a raw
// volume it binds the device's node to a file in that directory instead.
//
// Nomad stages a volume at a second path for tasks that ask for it read-only. A raw volume with several clients then gets a
// second device, because write protection applies to a whole device. Any other is mounted again from the same device.

const stagedName = "device"

func stagedNode(staging string) string { return filepath.Join(staging, stagedName) }

// withoutStagedNodes returns the mounts except the bind mounts of raw volumes' device nodes in staging directories.
func (t mounts) withoutStagedNodes() mounts {
	return slices.DeleteFunc(slices.Clone(t), func(m mount.MountInfo) bool { return isNode(&m) && filepath.Base(m.MountPoint) == stagedName })
}

// publishedFrom returns the pods' mounts that were bound from the mount in a staging directory. t must hold the mounts
// of one device.
func (t mounts) publishedFrom(staging string) mounts {
	m := t.staged(staging)
	others := t.except(staging, stagedNode(staging))
	// The device node is also staged elsewhere, and its bind mounts cannot be told apart.
	if m == nil || len(others.withoutStagedNodes()) < len(others) {
		return nil
	}
	return slices.DeleteFunc(others, func(o mount.MountInfo) bool { return o.Source != m.Source })
}

// unusedSource returns a spelling of a device's path, such as /dev/./nbd128, that none of its mounts has as its source.
// Bind mounts inherit the source, so a restarted driver can tell from which staging directory each pod's mount comes.
func (t mounts) unusedSource(path string) string {
	for slices.ContainsFunc(t, func(m mount.MountInfo) bool { return m.Source == path }) {
		path = strings.Replace(path, "/dev/", "/dev/./", 1)
	}
	return path
}

// staged returns the mount in a staging directory, of a file system or of a raw volume's device node, or nil.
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
	release, err := n.locks.acquire(ctx, q.GetVolumeId())
	if err != nil {
		return nil, err
	}
	defer release()
	if grantsShare(q.GetPublishContext()) {
		return &csi.NodeStageVolumeResponse{}, n.stageShare(ctx, q, a)
	}
	if a.exported {
		return nil, errNotGranted
	}
	export, err := parseGrant(q.GetVolumeId(), q.GetPublishContext(), a.readOnly)
	if err != nil {
		return nil, err
	}
	passphrase, err := parsePassphrase(q, a)
	if err != nil {
		return nil, err
	}
	a.shared = a.shared && passphrase == ""
	return &csi.NodeStageVolumeResponse{}, n.stage(ctx, export, canonical(q.GetStagingTargetPath()), a, passphrase)
}

// parsePassphrase returns the passphrase of an encrypted volume, and "" for any other.
func parsePassphrase(q *csi.NodeStageVolumeRequest, a access) (string, error) {
	switch encryption := q.GetVolumeContext()[encryptionKey]; {
	case encryption == "" || encryption == "off":
		return "", nil
	case encryption != luks:
		return "", invalid("encryption %q: want luks or off", encryption)
	case a.shared && q.GetPublishContext()[clientKey] != commonWriter:
		return "", errSharedLUKS
	case q.GetSecrets()[passphraseKey] == "":
		return "", invalid("the volume is encrypted, but the node-stage secret has no key %q", passphraseKey)
	}
	return q.GetSecrets()[passphraseKey], nil
}

func (n *node) stage(ctx context.Context, export client.ExportName, staging string, a access, passphrase string) error {
	d, err := n.deviceFor(ctx, export, staging, a)
	if err != nil {
		return err
	}
	table, err := readMounts()
	if err != nil {
		return err
	}
	switch m, own := table.staged(staging), mountsOf(d, table); {
	case m == nil && len(own) > 0:
		err = n.mountAgain(d, own, staging, a)
	case m == nil:
		err = n.mountStaging(d, staging, a, passphrase)
	case own.staged(staging) == nil:
		err = status.Errorf(codes.AlreadyExists, "something else is mounted at %s", staging)
	case isNode(m) != a.block || a.fs != "" && a.fs != m.FsType:
		return status.Errorf(codes.AlreadyExists, "volume %s is staged with another capability", d.Volume)
	}
	if err == nil && !a.block {
		err = n.growFileSystem(d) // the volume may be larger than its snapshot, or was expanded while unused
	}
	if err != nil {
		// Clean up here, because the orchestrator does not unstage after a final error. If the cleanup fails too, the
		// next call continues it.
		_ = n.unstage(d, staging)
	}
	return err
}

// deviceFor returns the kernel device that is attached with export's grant (its fencing token), and attaches one if
// necessary. A device with an earlier grant is never reused, because another node may have written since, which makes
// the device's caches wrong.
func (n *node) deviceFor(ctx context.Context, export client.ExportName, staging string, a access) (*device, error) {
	table, err := readMounts()
	if err != nil {
		return nil, err
	}
	d := n.devices.get(export.ID, staging)
	own := mountsOf(d, table)
	elsewhere := len(own) > 0 && own.staged(staging) == nil
	switch {
	case d == nil:
	case elsewhere && d.Staging == "" && a.block && (a.shared || a.readOnly):
		return n.devices.attach(ctx, export, stagingHash(staging))
	case d.usable() && d.Token == export.Token && d.ReadOnly == export.ReadOnly:
		return d, nil
	case d.usable() && (d.ReadOnly || export.ReadOnly):
		return nil, status.Errorf(codes.AlreadyExists, "volume %s is staged with another access mode", d.Volume)
	case d.usable() && d.Token > export.Token:
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is staged with a newer grant (permission for the node) than that of this request", d.Volume)
	}
	if err := n.unstage(d, staging); err != nil {
		return nil, err
	}
	if others := own.except(staging, stagedNode(staging)); len(others) > 0 {
		return nil, stillMounted(d, others)
	}
	if d != nil {
		return n.devices.attach(ctx, export, d.Staging)
	}
	return n.devices.attach(ctx, export, "")
}

// mountAgain stages a device at a further path. own holds the device's existing mounts.
func (n *node) mountAgain(d *device, own mounts, staging string, a access) error {
	first := &own[0]
	if isNode(first) != a.block || a.fs != "" && a.fs != first.FsType {
		return status.Errorf(codes.AlreadyExists, "volume %s is mounted at %s with another capability", d.Volume, first.MountPoint)
	}
	if err := os.MkdirAll(staging, 0o750); err != nil {
		return internal(err)
	}
	if a.block {
		return n.bind(d.top(), stagedNode(staging), true, false)
	}
	return n.mount(own.unusedSource(d.top()), staging, first.FsType, a)
}

func (n *node) mountStaging(d *device, staging string, a access, passphrase string) error {
	if err := protect(d.path, false); err != nil { // write protection may be left over from the device's previous volume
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
		err = top.eraseFlag() // a leftover formatting flag would mark the pod's data as an unfinished mkfs
	}
	if err != nil {
		return err
	}
	return n.bind(top.path, stagedNode(staging), true, false)
}

// mountFileSystem formats the device if it is blank, and mounts it on the staging directory. It does not use
// FormatAndMount of mount-utils, which would format any device on which blkid recognizes nothing.
func (n *node) mountFileSystem(d *device, staging string, a access) error {
	want := cmp.Or(a.fs, "ext4")
	fsType, err := n.formatOnce(d, want, func(path string) error { return mkfs(want, path) })
	switch {
	case err != nil:
		return err
	case a.fs != "" && a.fs != fsType, mkfsOptions[fsType] == nil:
		return status.Errorf(codes.FailedPrecondition, "volume %s holds %s, and not %s; use a storage class like that of its source", d.Volume, fsType, cmp.Or(a.fs, "ext4 or xfs"))
	}
	if !a.readOnly && !slices.Contains(a.flags, "ro") {
		if err := fsck(d.top()); err != nil {
			return err
		}
	}
	err = n.mount(d.top(), staging, fsType, a)
	if err == nil || !a.readOnly || d.overlay() != "" {
		return err
	}
	if failed := d.addOverlay(filepath.Dir(staging)); failed != nil {
		return status.Errorf(codes.Internal, "%s; to replay its journal, the node needs the modules loop and dm-snapshot: %s",
			status.Convert(err).Message(), status.Convert(failed).Message())
	}
	return n.mount(d.top(), staging, fsType, a)
}

func (n *node) mount(source, staging, fsType string, a access) error {
	var options []string
	if fsType == "xfs" {
		options = append(options, "nouuid") // a clone's XFS has the same UUID as its source's
	}
	if a.readOnly {
		options = append(options, "ro")
	}
	return internal(n.mounter.MountSensitiveWithoutSystemdWithMountFlags(source, staging, fsType, options, a.flags, []string{"--no-canonicalize"}))
}
