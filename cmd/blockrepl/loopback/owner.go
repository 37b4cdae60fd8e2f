package loopback

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Comes from: an accepted connection. Does: looks its other end up with sock_diag(7), which needs no privilege.
// Goes to: rule.go.

// owner identifies the socket at the other end of a connection.
type owner struct {
	uid   int
	inode uint32
}

// The structures of linux/inet_diag.h. Ports and addresses are big-endian, the rest is in the host's order.
type (
	socketID struct {
		Port, PeerPort [2]byte
		Addr, PeerAddr [16]byte
		Interface      uint32
		Cookie         [2]uint32
	}
	diagRequest struct {
		Family, Protocol, Extensions, _ uint8
		States                          uint32
		ID                              socketID
	}
	diagAnswer struct {
		Family, State, _, _ uint8
		ID                  socketID
		_                   [3]uint32
		UID, Inode          uint32
	}
)

const (
	loopbackIndex = 1 // the interface index of lo in every network namespace; a query with it also finds sockets bound to lo
	noCookie      = ^uint32(0)
)

// ErrClosed means that no user of this host is at the other end of a connection.
var ErrClosed = errors.New("the client's socket is closed, or not on this host")

// ownerOf returns the owner of conn's other end.
func ownerOf(conn *net.TCPConn) (owner, error) {
	local, isTCP := conn.LocalAddr().(*net.TCPAddr)
	remote, hasPeer := conn.RemoteAddr().(*net.TCPAddr)
	if !isTCP || !hasPeer {
		return owner{}, ErrClosed
	}
	a, err := lookUp(remote.AddrPort(), local.AddrPort())
	if err != nil {
		return owner{}, err
	}
	// Accept only a connected socket with an inode. A closed socket lingers without an inode, and the kernel then
	// reports root as its owner. If there is no such connection, the kernel describes a listener on the same port
	// instead.
	connected := []uint8{unix.BPF_TCP_ESTABLISHED, unix.BPF_TCP_FIN_WAIT1, unix.BPF_TCP_FIN_WAIT2}
	// Also check that conn is still connected: after a reset its data can still be read, but its addresses may belong
	// to another user's new connection.
	if a.Inode == 0 || !slices.Contains(connected, a.State) || !alive(conn) {
		return owner{}, ErrClosed
	}
	return owner{int(a.UID), a.Inode}, nil
}

// alive reports whether conn is still connected, so that no other connection can have its pair of addresses.
func alive(conn *net.TCPConn) (ok bool) {
	raw, err := conn.SyscallConn()
	return err == nil && raw.Control(func(fd uintptr) {
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		ok = err == nil && (info.State == unix.BPF_TCP_ESTABLISHED || info.State == unix.BPF_TCP_CLOSE_WAIT)
	}) == nil && ok
}

// lookUp asks the kernel for the TCP socket with the local address from and the remote address to. A query for IPv4
// also finds IPv6 sockets with mapped addresses.
//
// netlink.SocketGet cannot do this. It asks for a dump, for which the kernel compares only the ports, so it may return
// another user's socket at another address.
func lookUp(from, to netip.AddrPort) (a diagAnswer, err error) {
	q := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: ^uint32(0),
		ID: socketID{Interface: loopbackIndex, Cookie: [2]uint32{noCookie, noCookie}}}
	if from.Addr().Unmap().Is4() {
		q.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(q.ID.Port[:], from.Port())
	binary.BigEndian.PutUint16(q.ID.PeerPort[:], to.Port())
	copy(q.ID.Addr[:], from.Addr().Unmap().AsSlice())
	copy(q.ID.PeerAddr[:], to.Addr().Unmap().AsSlice())
	body, err := exchange(&q)
	if errors.Is(err, unix.ENOENT) {
		return a, ErrClosed
	}
	if err == nil {
		_, err = binary.Decode(body, binary.NativeEndian, &a)
	}
	if err != nil {
		return a, fmt.Errorf("sock_diag: %w", err)
	}
	return a, nil
}

// exchange sends a request and returns the body of the answer, which the kernel gives during the send.
func exchange(q *diagRequest) (body []byte, err error) {
	request := nl.NewNetlinkRequest(unix.SOCK_DIAG_BY_FAMILY, 0)
	if request.RawData, err = binary.Append(nil, binary.NativeEndian, q); err != nil {
		return nil, err
	}
	answers, err := request.Execute(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY)
	return slices.Concat(answers...), err
}

// Probe returns an error if this process cannot learn who owns a connection.
func Probe() error {
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil // without loopback there is nothing to check
	}
	defer ln.Close()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		return nil // without a working loopback there is nothing to check
	}
	defer conn.Close()
	_, err = lookUp(conn.LocalAddr().(*net.TCPAddr).AddrPort(), ln.Addr().(*net.TCPAddr).AddrPort())
	return err
}
