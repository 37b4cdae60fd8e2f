package uplink

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/socket"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// verify sends at most verifyAttempts packets, and waits verifyWait for each. The kernel may need a second to notice that a
// new veth pair has a carrier. From then on, verifyLosses lost packets are proof enough.
const (
	verifyAttempts = 100
	verifyLosses   = 20
	verifyWait     = 20 * time.Millisecond
)

var errShadowed = errors.New("another program's filter of tc or eBPF on that interface hides the clients' packets from the share")

// verify has a packet for the address arrive at the parent, and checks that the namespace gets it. A list of the parent's
// filters would not tell what they do, and would lack the programs of tcx, which run first. The packet never leaves the host.
func (u *Uplink) verify() error {
	conn, err := socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, "packet", &socket.Config{NetNS: int(u.namespace.Fd())})
	if err != nil {
		return fmt.Errorf("open a packet socket: %w", err)
	}
	defer conn.Close()
	hostEnd := &unix.SockaddrLinklayer{Protocol: nl.Swap16(etherTypeOf(u.address)), Ifindex: u.Index(), Halen: 6}
	copy(hostEnd.Addr[:], u.hostEnd.Attrs().HardwareAddr)
	program := emptyPackets(u.address).program() // the packets of busy clients would fill the socket
	only := &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	if err := errors.Join(conn.SetsockoptSockFprog(unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, only), conn.Bind(hostEnd)); err != nil {
		return err
	}
	for sent, lost := 0, 0; sent < verifyAttempts && lost < verifyLosses; sent++ {
		// Without a carrier nothing can arrive, and the gateway reports that.
		if returns(conn, emptyPacket(u.address), hostEnd) || !hasFlag(u.parent.Index, unix.IFF_LOWER_UP) {
			return nil
		}
		if hasFlag(u.hostEnd.Attrs().Index, unix.IFF_RUNNING) {
			lost++
		}
	}
	return errShadowed
}

func hasFlag(index int, flag uint32) bool {
	link, err := netlink.LinkByIndex(index)
	return err == nil && link.Attrs().RawFlags&flag != 0
}

// emptyPackets matches the results of emptyPacket at a socket, which sees no Ethernet header.
func emptyPackets(to netip.Addr) match {
	const protocol4At, protocol6At = 9, 6
	if to.Is4() {
		return equal(unix.BPF_B, protocol4At, unix.IPPROTO_NONE)
	}
	return equal(unix.BPF_B, protocol6At, unix.IPPROTO_NONE)
}

// returns sends a packet, and reports whether it comes back in time.
func returns(conn *socket.Conn, packet []byte, to unix.Sockaddr) bool {
	err := conn.SetDeadline(time.Now().Add(verifyWait))
	_ = conn.Sendto(context.Background(), packet, 0, to) // an error is like a lost packet
	got := make([]byte, len(packet))
	for err == nil && !slices.Equal(got, packet) {
		_, err = conn.Read(got)
	}
	return err == nil
}

// emptyPacket returns an IP header. It lacks IPv4's checksum, because no IP stack gets to accept the packet.
func emptyPacket(to netip.Addr) []byte {
	const hops = 1
	head := []byte{0x60, 0, 0, 0, 0, 0, unix.IPPROTO_NONE, hops}
	if to.Is4() {
		head = []byte{0x45, 0, 0, 20, 0, 0, 0, 0, hops, unix.IPPROTO_NONE, 0, 0}
	}
	return slices.Concat(head, to.Prev().AsSlice(), to.AsSlice())
}
