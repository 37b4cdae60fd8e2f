package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"
)

// Comes from: background loops, and kubelet's questions about a mounted share. Does: makes the calls that may hang on such
// a mount, with a bound, and aborts a mount that can never work again.
//
// That is so if the volume was unpublished from a node that still has pods, as after the taint out-of-service. Those pods
// could not even be killed, because closing a file waits for its writes.

// hasLostShare reports whether it is certain that the share with that serial does not admit this node.
func (n *node) hasLostShare(ctx context.Context, id, serial string) bool {
	if n.gateway == nil {
		return false
	}
	if _, ok := n.gateway.admitting(serial); ok {
		return false
	}
	// The server of this node may only be behind, and an abort cannot be undone. So ask a majority.
	ctx, cancel := context.WithTimeout(ctx, stateWait)
	defer cancel()
	v, _, err := n.find(ctx, id)
	if err != nil {
		return notFound(err)
	}
	share, err := n.readShare(ctx, v)
	return err == nil && (share == nil || share.Serial != serial || !slices.Contains(share.Initiators, n.gateway.node))
}

// abortLostShares aborts a lost share in every round until it is unmounted, because an old kernel accepts new requests.
func (n *node) abortLostShares(ctx context.Context) error {
	table, err := readMounts()
	for _, m := range table.shares() {
		id, serial, _ := mountedShare(&m)
		if !isAborted(&m) && n.hasLostShare(ctx, id, serial) {
			err = errors.Join(err, n.abortLostShare(ctx, &m))
		}
	}
	return err
}

func (n *node) abortLostShare(ctx context.Context, m *mount.MountInfo) error {
	id, serial, _ := mountedShare(m)
	release, err := n.locks.acquire(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	now, err := findShare(id, m.MountPoint)
	if _, back := n.gateway.admitting(serial); now == nil || now.ID != m.ID || back {
		return err
	}
	n.devices.log.Error("this node has lost a share that it has mounted, so its requests fail", "volume", id)
	abort(m)
	return n.gateway.layer.forgetKey(id)
}

// abortFile exists since Linux 6.5.
func abortFile(m *mount.MountInfo) string {
	return fmt.Sprintf("/sys/fs/nfs/%d:%d/shutdown", m.Major, m.Minor)
}

func isAborted(m *mount.MountInfo) bool { return readTrimmed(abortFile(m)) == "1" }

// abort makes the requests of a share's mounts fail: all of them since Linux 6.5, and before that those that wait now.
func abort(m *mount.MountInfo) {
	_ = os.WriteFile(abortFile(m), []byte("1"), 0o200)
	// MNT_FORCE ends the waiting requests. The descriptor makes the unmount itself fail, so the mount stays for kubelet.
	if pin, err := unix.Open(m.MountPoint, unix.O_PATH|unix.O_CLOEXEC, 0); err == nil {
		_ = unix.Unmount(m.MountPoint, unix.MNT_FORCE|unix.UMOUNT_NOFOLLOW)
		unix.Close(pin)
	}
}

// pingShares regularly sends a request on each mounted share, until ctx ends, so that this node notices the death of a
// gateway as soon as the other nodes do. Linux gives a connection up when data that it has sent stays unacknowledged for
// nfsd's lease, which is 10 seconds. Without pings, a node that is idle or awaits an answer sends nothing until it renews its
// lease, up to 8 seconds later. The pods of all other nodes could open no file until this node has returned.
func (n *node) pingShares(ctx context.Context, readTable func() (mounts, error), ping func(path string) ([]*csi.VolumeUsage, error)) {
	for clock.Sleep(ctx, pingSharesEvery) {
		if !slices.ContainsFunc(n.gateway.known(), n.gateway.isAdmittedBy) { // most nodes need not read their mount table
			continue
		}
		table, _ := readTable() // abortLostShares logs this error
		for _, m := range table.shares() {
			_, serial, _ := mountedShare(&m)
			if _, ok := n.gateway.admitting(serial); ok {
				n.calls.start(&m, "ping", func() (any, error) { return ping(m.MountPoint) })
			}
		}
	}
}

func (n *node) syncShare(ctx context.Context, m *mount.MountInfo) error {
	_, err := n.calls.ask(ctx, m, "sync", shareSyncWait, func() (any, error) {
		root, err := os.Open(m.MountPoint)
		if err != nil {
			return nil, err
		}
		defer root.Close()
		return nil, unix.Syncfs(int(root.Fd()))
	})
	return err
}

func (n *node) statShare(ctx context.Context, m *mount.MountInfo) (*csi.NodeGetVolumeStatsResponse, error) {
	usage, err := n.calls.ask(ctx, m, "stat", shareAnswerWait, func() (any, error) { return usageOf(m.MountPoint) })
	if errors.Is(err, errNoAnswer) {
		return nil, status.Errorf(codes.Unavailable, "statfs %s: %v", m.MountPoint, err)
	}
	if err != nil {
		return nil, err
	}
	return &csi.NodeGetVolumeStatsResponse{Usage: usage.([]*csi.VolumeUsage)}, nil
}

// shareStats implements NodeGetVolumeStats.
func (n *node) shareStats(ctx context.Context, m *mount.MountInfo) (*csi.NodeGetVolumeStatsResponse, error) {
	out, err := n.statShare(ctx, m)
	if !n.condition {
		return out, err
	}
	if err != nil { // kubelet ignores the condition of a response without a usage
		out = &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{{Unit: csi.VolumeUsage_BYTES}}}
	}
	return withCondition(out, shareProblems(m, err)), nil
}

// shareProblems describes a mounted share, for which statShare has returned err.
func shareProblems(m *mount.MountInfo, err error) healthProblems {
	id, _, _ := mountedShare(m)
	switch {
	case isAborted(m):
		return healthProblems{healthProblem(csi.VolumeHealthErrorType_INACCESSIBLE, "Lost", lostText, id)}
	case err != nil:
		return healthProblems{healthProblem(csi.VolumeHealthErrorType_INACCESSIBLE, "ShareDown",
			"requests wait or fail: %s; see `blockrepl share list`", status.Convert(err).Message())}
	}
	return nil
}

// checkGrowth implements NodeExpandVolume. The share's gateway grows the file system, and reports if it cannot.
func (n *node) checkGrowth(ctx context.Context, id string) (*csi.NodeExpandVolumeResponse, error) {
	v, s, err := n.find(ctx, id)
	if err != nil {
		return nil, err
	}
	share := s.shareOf(v)
	if share == nil {
		return nil, status.Errorf(codes.FailedPrecondition, lostText, v.Name)
	}
	if share.State != client.ShareServed || share.Reason != "" {
		return nil, status.Error(codes.Unavailable, shareText(share))
	}
	return &csi.NodeExpandVolumeResponse{CapacityBytes: v.SizeBytes}, nil
}

// shareText describes a share that does not work as it should.
func shareText(share *client.ShareStatus) string {
	return fmt.Sprintf("the share of volume %s is %s: %s; see `%v`", share.Volume, share.State, share.Reason, finding.Run("share show", share.Volume))
}
