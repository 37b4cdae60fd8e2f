package uplink

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/mdlayher/socket"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// verify gives up after verifyAttempts packets, for each of which it waits verifyWait. The kernel may need a second to notice
// that a new veth pair has a carrier.
const (
	verifyAttempts = 100
	verifyWait     = 20 * time.Millisecond
)

var errShadowed = errors.New("another program's filter of tc or eBPF on that interface hides the clients' packets from the share")

// verify has a packet for the address arrive at the parent, and checks that the namespace gets it. A list of the parent's
// filters would not tell what they do, and would lack the programs of tcx, which run first. The packet never leaves the host.
func (u *Uplink) verify(namespace *os.File) error {
	if u.parent.RawFlags&unix.IFF_LOWER_UP == 0 { // nothing can arrive, and the gateway reports the missing carrier
		return nil
	}
	conn, err := socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, "packet", &socket.Config{NetNS: int(namespace.Fd())})
	if err != nil {
		return fmt.Errorf("open a packet socket: %w", err)
	}
	defer conn.Close()
	hostEnd := &unix.SockaddrLinklayer{Protocol: nl.Swap16(etherTypeOf(u.address)), Ifindex: u.Index(), Halen: 6}
	copy(hostEnd.Addr[:], u.hostEnd.Attrs().HardwareAddr)
	if err := conn.Bind(hostEnd); err != nil {
		return err
	}
	for range verifyAttempts {
		if returns(conn, emptyPacket(u.address), hostEnd) {
			return nil
		}
	}
	return errShadowed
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
