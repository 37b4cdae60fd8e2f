package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"
)

// Comes from: the node's calls for a volume that is published as a share. Does: mounts the share by NFS, and binds it to
// the pods' paths. Goes to: the kernel's NFS client. No I/O flows through the driver, unless it is the share's gateway.
//
// A mount is hard, so any call on it may hang. The functions here only look paths up, which asks no server.

// With mountDefaults a request waits, and never fails. timeo does not decide how long Linux keeps a silent connection; see
// pingShares for that. With noresvport each attempt to connect has a new source port, so that no entry of connection
// tracking leads it to the previous gateway.
const mountDefaults = "vers=4.2,hard,timeo=15,retrans=1,noresvport"

// shareMountOptions are the mount options that apply to a share. A storage class serves ReadWriteOnce claims too, so its
// other options, such as those of ext4, are left out. So are soft and the like, which would turn a failover into errors.
var shareMountOptions = strings.Fields(`ro rw atime noatime diratime nodiratime relatime strictatime dev nodev exec noexec suid nosuid sync async
	context ac noac actimeo acregmin acregmax acdirmin acdirmax cto nocto lookupcache rdirplus nordirplus rsize wsize nconnect`)

// nfsOptions returns the options with which a share is mounted, and the names of those among flags that are left out.
func nfsOptions(address netip.AddrPort, flags []string) (options string, ignored []string) {
	protocol := "tcp"
	if address.Addr().Is6() {
		protocol = "tcp6"
	}
	list := []string{mountDefaults, fmt.Sprintf("proto=%s,addr=%s,port=%d", protocol, address.Addr(), address.Port())}
	for _, flag := range flags {
		for _, option := range splitOptions(flag) {
			if name, _, _ := strings.Cut(option, "="); slices.Contains(shareMountOptions, name) {
				list = append(list, option)
			} else {
				ignored = append(ignored, name)
			}
		}
	}
	return strings.Join(list, ","), ignored
}

// splitOptions splits at the commas that are not between quotes, as those in an SELinux context are.
func splitOptions(text string) (options []string) {
	for _, piece := range strings.Split(text, ",") {
		if last := len(options) - 1; last >= 0 && strings.Count(options[last], `"`)%2 == 1 {
			options[last] += "," + piece
		} else {
			options = append(options, piece)
		}
	}
	return options
}

// source returns the source of the share's mounts, from which a restarted driver learns what they are. The kernel takes
// it for the server's name, and uses only the option addr.
func (g shareGrant) source() string { return attach.ShareSourceCSI + g.id + "." + g.serial + ":/" }

// mountedShare returns the volume's id and the share's serial if m, which may be nil, is the mount of a share.
func mountedShare(m *mount.MountInfo) (id, serial string, ok bool) {
	if m == nil || m.FsType != "nfs4" {
		return "", "", false
	}
	name, _, _ := strings.Cut(m.Source, ":")
	name, ok = strings.CutPrefix(name, attach.ShareSourceCSI)
	id, serial, _ = strings.Cut(name, ".")
	return id, serial, ok
}

// shareAt returns the mount of a volume's share on a canonical path, or nil.
func (t mounts) shareAt(id, path string) *mount.MountInfo {
	m := t.at(path)
	if mounted, _, ok := mountedShare(m); ok && mounted == id {
		return m
	}
	return nil
}

// shares returns one mount of each share's file system.
func (t mounts) shares() (list mounts) {
	seen := map[[2]int]bool{}
	for _, m := range t {
		device := [2]int{m.Major, m.Minor}
		if _, _, ok := mountedShare(&m); ok && !seen[device] {
			seen[device] = true
			list = append(list, m)
		}
	}
	return list
}

// findShare is like shareAt for any path, and reads the mount table itself.
func findShare(id, path string) (*mount.MountInfo, error) {
	table, err := readMounts()
	return table.shareAt(id, canonical(path)), err
}

// isCurrent reports whether m is a mount of this very share that has not been aborted.
func (g shareGrant) isCurrent(m *mount.MountInfo) bool {
	_, serial, _ := mountedShare(m)
	return serial == g.serial && !isAborted(m)
}

// stageShare mounts the share on the staging directory. The caller holds the volume's lock.
func (n *node) stageShare(ctx context.Context, q *csi.NodeStageVolumeRequest, a access) error {
	g, err := parseShareGrant(q.GetVolumeId(), q.GetPublishContext())
	if err != nil {
		return err
	}
	passphrase, err := parsePassphrase(q, a)
	if err != nil {
		return err
	}
	if n.gateway == nil || a.block {
		return errNoShares
	}
	ctx, cancel := context.WithTimeout(ctx, shareMountWait)
	defer cancel()
	share, err := n.awaitAdmission(ctx, g)
	if err != nil {
		return err
	}
	if share.Encrypted != (passphrase != "") {
		return status.Errorf(codes.FailedPrecondition, "the nodes use volume %s both with and without encryption; give it only one PersistentVolume", g.volume)
	}
	if share.Encrypted {
		if err := n.gateway.layer.saveKey(g.id, passphrase); err != nil {
			return err
		}
	}
	staging := canonical(q.GetStagingTargetPath())
	if mounted, err := clearStaging(g, staging); mounted || err != nil {
		return err
	}
	options, ignored := nfsOptions(g.address, a.flags)
	if len(ignored) > 0 {
		n.gateway.log.Warn("mount options that do not apply to a ReadWriteMany claim are left out", "volume", g.volume, "options", ignored)
	}
	return n.mountWhenServed(ctx, g, func() error {
		return mountAs(ctx, sharespec.MachineName(share.Secret.Password, n.gateway.node), g.source(), staging, options)
	})
}

// loadFileSystem has the kernel run the host's modprobe, because ours may not be able to read the host's modules.
func loadFileSystem(name string) {
	if fd, err := unix.Fsopen(name, unix.FSOPEN_CLOEXEC); err == nil {
		unix.Close(fd)
	}
}

// awaitAdmission returns the share once it admits this node. Only gateways learn a share's secret.
func (n *node) awaitAdmission(ctx context.Context, g shareGrant) (gateway.Share, error) {
	for turn := 1; ; turn++ {
		if share, ok := n.gateway.admitting(g.serial); ok {
			return share, nil
		}
		if failure := n.gateway.failure.Load(); failure != nil {
			return gateway.Share{}, status.Errorf(codes.Unavailable, "the gateway of this node does not run: %v", *failure)
		}
		if turn%admissionPolls == 0 && n.hasLostShare(ctx, g.id, g.serial) {
			_ = n.gateway.layer.forgetKey(g.id) // of an earlier attempt; kubelet does not unstage after this error
			return gateway.Share{}, status.Errorf(codes.FailedPrecondition, "volume %s is no longer published to this node: Kubernetes has detached it", g.volume)
		}
		if !clock.Sleep(ctx, sharePoll) {
			return gateway.Share{}, status.Errorf(codes.Unavailable, "the server of this node has not heard of the share of volume %s; see `blockrepl status`", g.volume)
		}
	}
}

// clearStaging reports whether the share is mounted at staging already. It unmounts an earlier share of the volume.
func clearStaging(g shareGrant, staging string) (mounted bool, err error) {
	table, err := readMounts()
	switch m := table.shareAt(g.id, staging); {
	case err != nil:
		return false, err
	case m == nil && table.staged(staging) != nil:
		return false, status.Errorf(codes.AlreadyExists, "something else is mounted at %s", staging)
	case m == nil:
		return false, internal(os.MkdirAll(staging, 0o750))
	case g.isCurrent(m):
		return true, nil
	default:
		abort(m)
		return false, internal(unix.Unmount(staging, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW))
	}
}

// mountWhenServed repeats mountOnce while the share is served, because the Service may lead to its gateway only a little
// later. The error names the last obstacle. Its code makes kubelet unstage the volume in the end, which deletes the passphrase.
func (n *node) mountWhenServed(ctx context.Context, g shareGrant, mountOnce func() error) error {
	why := "its server does not answer"
	for {
		share, err := n.admin.ByID(g.id).Share(ctx, g.volume)
		switch {
		case err != nil && ctx.Err() != nil:
		case err == nil && share.State != client.ShareServed:
			why = share.Reason
		default: // also if the status is unknown, because the share may work all the same
			if err = mountOnce(); err == nil {
				return nil
			}
			if !hasFileSystem("nfs4") {
				return status.Errorf(codes.Unavailable, "this node lacks the kernel module nfsv4, which ReadWriteMany claims need: %v", err)
			}
			if ctx.Err() == nil || !strings.HasPrefix(why, "mount ") {
				why = fmt.Sprintf("mount its Service %s, which must lead to gateway %s: %v", g.address, share.Gateway, err)
			}
		}
		if !clock.Sleep(ctx, shareMountPause) {
			return status.Errorf(codes.Unavailable, "the share of volume %s is not mounted yet: %s; see `%v`", g.volume, why, finding.Run("share show", g.volume))
		}
	}
}

func hasFileSystem(name string) bool {
	return slices.Contains(strings.Fields(readTrimmed("/proc/filesystems")), name)
}

// mountAs mounts with machineName as the host's name, which the kernel then sends with all calls of that mount. A child
// process does it, because only a kill ends a mount that waits for its server.
func mountAs(ctx context.Context, machineName, source, target, options string) error {
	result := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, because no other goroutine may get a thread with this name
		if err := unix.Unshare(unix.CLONE_NEWUTS); err != nil {
			result <- os.NewSyscallError("unshare", err)
			return
		}
		if err := unix.Sethostname([]byte(machineName)); err != nil {
			result <- os.NewSyscallError("sethostname", err)
			return
		}
		cmd := exec.CommandContext(ctx, "mount", "--internal-only", "--no-canonicalize", "--no-mtab", "-t", "nfs4", "-o", options, source, target)
		cmd.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGKILL}
		out, err := cmd.CombinedOutput()
		if line, _, _ := bytes.Cut(out, []byte("\n")); err != nil {
			err = fmt.Errorf("%w: %s", err, bytes.TrimPrefix(line, []byte("mount: "+target+": ")))
		}
		result <- err
	}()
	return <-result
}

// publishShare binds the staged share to a pod's path. The caller holds the volume's lock.
func (n *node) publishShare(q *csi.NodePublishVolumeRequest) error {
	g, err := parseShareGrant(q.GetVolumeId(), q.GetPublishContext())
	if err != nil {
		return err
	}
	table, err := readMounts()
	if err != nil {
		return err
	}
	target := canonical(q.GetTargetPath())
	source := table.shareAt(g.id, canonical(q.GetStagingTargetPath()))
	switch m := table.shareAt(g.id, target); {
	case source == nil:
		return status.Errorf(codes.FailedPrecondition, "the volume is not staged at %s with this capability", q.GetStagingTargetPath())
	case !g.isCurrent(source):
		return status.Errorf(codes.FailedPrecondition, lostText, g.volume)
	case m != nil && isReadOnly(m) == (q.GetReadonly() || isReadOnly(source)):
		return nil
	case table.at(target) != nil:
		return status.Errorf(codes.AlreadyExists, "%s is mounted with other options, or from another volume", target)
	}
	return internal(bindTree(source.MountPoint, target, q.GetReadonly()))
}

// bindTree binds a directory without examining it, unlike the program mount.
func bindTree(source, target string, readOnly bool) error {
	if err := os.MkdirAll(target, 0o750); err != nil {
		return err
	}
	tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return fmt.Errorf("bind %s: %w", source, err)
	}
	defer unix.Close(tree)
	if readOnly {
		if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}); err != nil {
			return fmt.Errorf("make %s read-only: %w", target, err)
		}
	}
	return os.NewSyscallError("move_mount", unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH))
}

// unmountShare waits for at most shareAnswerWait. The mount is gone at once, but if it was the last one, the kernel then
// takes its leave of the server, and gives that up only after some attempts.
func unmountShare(ctx context.Context, m *mount.MountInfo) error {
	done := make(chan error, 1)
	go func() { done <- unix.Unmount(m.MountPoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) }()
	ctx, cancel := context.WithTimeout(ctx, shareAnswerWait)
	defer cancel()
	select {
	case err := <-done:
		return internal(os.NewSyscallError("umount", err))
	case <-ctx.Done():
	}
	id, _, _ := mountedShare(m)
	still, err := findShare(id, m.MountPoint)
	if still != nil {
		return status.Errorf(codes.Unavailable, "%s is still being unmounted", m.MountPoint)
	}
	return err
}

func unpublishShare(ctx context.Context, m *mount.MountInfo) error {
	if err := unmountShare(ctx, m); err != nil {
		return err
	}
	if err := unix.Rmdir(m.MountPoint); !errors.Is(err, fs.ErrNotExist) {
		return internal(os.NewSyscallError("rmdir", err))
	}
	return nil
}

// unstageShare writes what is cached first, because the node is about to lose its permission, and those writes would then
// hang for good. There is little to write, because closing a file writes its data.
func (n *node) unstageShare(ctx context.Context, table mounts, m *mount.MountInfo) error {
	for _, other := range table.except(m.MountPoint) {
		if other.Major == m.Major && other.Minor == m.Minor && !isAborted(m) {
			return status.Errorf(codes.FailedPrecondition, "the volume is still mounted at %s", other.MountPoint)
		}
	}
	id, serial, _ := mountedShare(m)
	if isAborted(m) || n.hasLostShare(ctx, id, serial) {
		abort(m)
	} else if err := n.syncShare(ctx, m); err != nil {
		if ctx.Err() != nil {
			return status.Errorf(codes.Unavailable, "the share at %s does not answer", m.MountPoint)
		}
		n.devices.log.Warn("a share is unmounted although its last writes may be lost", "volume", id, "err", err)
		abort(m)
	}
	lift := n.calls.bar(ctx, m, abort)
	defer lift()
	if err := unmountShare(ctx, m); err != nil {
		return err
	}
	return internal(recreateDir(m.MountPoint))
}
