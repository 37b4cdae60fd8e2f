package loopback

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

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
		Header                          unix.NlMsghdr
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

var errClosed = errors.New("the client's socket is closed, or not on this host")

// ownerOf returns the owner of conn's other end.
func ownerOf(conn *net.TCPConn) (owner, error) {
	local, isTCP := conn.LocalAddr().(*net.TCPAddr)
	remote, hasPeer := conn.RemoteAddr().(*net.TCPAddr)
	if !isTCP || !hasPeer {
		return owner{}, errClosed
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
		return owner{}, errClosed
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
func lookUp(from, to netip.AddrPort) (a diagAnswer, err error) {
	q := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: ^uint32(0),
		ID: socketID{Interface: loopbackIndex, Cookie: [2]uint32{noCookie, noCookie}}}
	q.Header = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if from.Addr().Unmap().Is4() {
		q.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(q.ID.Port[:], from.Port())
	binary.BigEndian.PutUint16(q.ID.PeerPort[:], to.Port())
	copy(q.ID.Addr[:], from.Addr().Unmap().AsSlice())
	copy(q.ID.PeerAddr[:], to.Addr().Unmap().AsSlice())
	body, err := exchange(&q)
	if errors.Is(err, unix.ENOENT) {
		return a, errClosed
	}
	if err == nil {
		_, err = binary.Decode(body, binary.NativeEndian, &a)
	}
	if err != nil {
		return a, fmt.Errorf("sock_diag: %w", err)
	}
	return a, nil
}

// exchange sends a request and returns the body of the answer. It never waits: the kernel answers during the send.
func exchange(q *diagRequest) ([]byte, error) {
	request, err := binary.Append(nil, binary.NativeEndian, q)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	if err := unix.Sendto(fd, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return nil, err
	}
	answer := make([]byte, 1024)
	n, from, err := unix.Recvfrom(fd, answer, 0)
	if err != nil {
		return nil, err
	}
	if sender, ok := from.(*unix.SockaddrNetlink); !ok || sender.Pid != 0 || n < unix.SizeofNlMsghdr+4 {
		return nil, unix.EBADMSG
	}
	body := answer[unix.SizeofNlMsghdr:n]
	if binary.NativeEndian.Uint16(answer[4:]) != unix.SOCK_DIAG_BY_FAMILY { // NLMSG_ERROR
		return nil, unix.Errno(-int32(binary.NativeEndian.Uint32(body)))
	}
	return body, nil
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
