package iscsi

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/portal"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// dialTimeMax bounds the wait for LIO, whose backlog can be full.
const dialTimeMax = 15 * time.Second

// namespace is the network namespace in which LIO listens. Its only interface is loopback, so nobody can bypass the relay.
// That interface has the share's address, because LIO names its own address in the answer to a discovery.
// The namespace has no name, and ends with its last socket.
type namespace struct{ handle netns.NsHandle }

func newNamespace(address netip.Addr) (*namespace, error) {
	n := &namespace{handle: netns.None()}
	err := onOwnThread(func() (err error) {
		if n.handle, err = netns.New(); err != nil {
			return err
		}
		loopback := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo", Index: 1}}
		if err := netlink.LinkSetUp(loopback); err != nil {
			return err
		}
		own := &net.IPNet{IP: address.AsSlice(), Mask: net.CIDRMask(address.BitLen(), address.BitLen())}
		return netlink.AddrReplace(loopback, &netlink.Addr{IPNet: own, Flags: unix.IFA_F_NODAD})
	})
	if err != nil {
		n.close()
		return nil, fmt.Errorf("make a network namespace for the iSCSI target: %w", err)
	}
	return n, nil
}

// do calls f on a thread that is in the namespace.
func (n *namespace) do(f func() error) error {
	return onOwnThread(func() error {
		if err := netns.Set(n.handle); err != nil {
			return fmt.Errorf("enter the iSCSI target's network namespace: %w", err)
		}
		return f()
	})
}

func (n *namespace) close() {
	if n.handle.IsOpen() {
		n.handle.Close()
	}
}

// onOwnThread calls f on a thread whose network namespace f may change.
func onOwnThread(f func() error) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread()
		home, err := netns.Get()
		if err != nil {
			result <- err
			return
		}
		defer home.Close()
		err = f()
		// The thread goes back because it may be the main thread, whose namespace counts as that of the process.
		// If it cannot go back, it stays locked, and Go never uses it again.
		if netns.Set(home) == nil {
			runtime.UnlockOSThread()
		}
		result <- err
	}()
	return <-result
}

func portalAt(address netip.AddrPort) portal.Portal {
	return portal.Portal{Address: address,
		IfTaken: "another iSCSI target on this host; if that is tgtd, or a portal of targetcli on 0.0.0.0 or [::], give it the host's own address instead"}
}

// dial connects in the calling thread's network namespace.
func dial(ctx context.Context, address netip.AddrPort) (*net.TCPConn, error) {
	dialer := net.Dialer{Timeout: dialTimeMax}
	conn, err := dialer.DialContext(ctx, "tcp", address.String())
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}
