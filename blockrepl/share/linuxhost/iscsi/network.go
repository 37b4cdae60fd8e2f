package iscsi

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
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

func newNamespace(ip netip.Addr) (*namespace, error) {
	n := &namespace{handle: netns.None()}
	err := address.OnOwnThread(func() (err error) {
		if n.handle, err = netns.New(); err != nil {
			return err
		}
		loopback := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo", Index: 1}}
		if err := netlink.LinkSetUp(loopback); err != nil {
			return err
		}
		own := &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(ip.BitLen(), ip.BitLen())}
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
	return address.OnOwnThread(func() error {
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

func portalAt(address netip.AddrPort) portal.Portal {
	return portal.Portal{Address: address,
		IfTaken: "another iSCSI target on this host; if that is tgtd, or a portal of targetcli on 0.0.0.0 or [::], give it the host's own address instead"}
}

// dial connects in the calling thread's network namespace.
func dial(ctx context.Context, address netip.AddrPort) (*net.TCPConn, error) {
	return (&net.Dialer{Timeout: dialTimeMax}).DialTCP(ctx, "tcp", netip.AddrPort{}, address)
}
