package address

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"runtime"

	"github.com/mdlayher/socket"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// InNamespace calls do on a thread of its own in the network namespace at path, or directly if path is "". A socket that
// do opens stays in that namespace. The error wraps fs.ErrNotExist if there is no such namespace.
func InNamespace(path string, do func() error) error {
	if path == "" {
		return do()
	}
	target, err := netns.GetFromPath(path)
	if err != nil {
		return fmt.Errorf("open the network namespace %s: %w", path, err)
	}
	defer target.Close()
	return OnOwnThread(func() error {
		err := netns.Set(target)
		if errors.Is(err, unix.EINVAL) { // the file is only the mount point that the namespace had
			err = fs.ErrNotExist
		}
		if err != nil {
			return fmt.Errorf("enter the share's network namespace: %w", err)
		}
		return do()
	})
}

// OnOwnThread runs work on a thread that ends afterwards, so work may change the thread's namespaces and root directory.
func OnOwnThread(work func() error) error {
	result := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			result <- work()
			return
		}
		// The main thread never ends, and /proc/self describes it. While it is locked here, work gets another thread.
		defer runtime.UnlockOSThread()
		result <- OnOwnThread(work)
	}()
	return <-result
}

// Dial connects to a server in the network namespace at the path namespace, or in the host's if that is "".
func Dial(ctx context.Context, namespace string, server netip.AddrPort) (conn *net.TCPConn, err error) {
	err = InNamespace(namespace, func() (err error) {
		// For one numeric address, the dialer opens its socket on the calling thread.
		conn, err = new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPort{}, server)
		return err
	})
	return conn, err
}

// openRaw opens a raw socket for an IP protocol, which sends from source.
func openRaw(source netip.Addr, protocol int) (*socket.Conn, error) {
	conn, err := socket.Socket(familyOf(source), unix.SOCK_RAW, protocol, "raw", nil)
	if err != nil {
		return nil, err
	}
	if err := conn.Bind(socketAddress(source, 0)); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// openPings opens a socket for pings from source.
func openPings(source netip.Addr) (*socket.Conn, error) {
	if source.Is6() {
		return openRaw(source, unix.IPPROTO_ICMPV6)
	}
	return openRaw(source, unix.IPPROTO_ICMP)
}

// openNeighbors opens a socket for ARP or for IPv6's neighbor discovery on an interface.
func openNeighbors(source netip.Addr, index int) (conn *socket.Conn, err error) {
	if source.Is4() {
		if conn, err = socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, "arp", nil); err != nil {
			return nil, err
		}
		err = conn.Bind(arpBroadcast(index))
	} else {
		if conn, err = openRaw(source, unix.IPPROTO_ICMPV6); err != nil {
			return nil, err
		}
		// Receivers ignore neighbor discovery with another hop limit (RFC 4861, section 7.1).
		err = errors.Join(conn.SetsockoptInt(unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 255),
			conn.SetsockoptInt(unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP, 0))
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// send sends a packet, or fails if the socket has no room for it now.
func send(conn *socket.Conn, packet []byte, to unix.Sockaddr) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var sendErr error
	err = raw.Control(func(fd uintptr) { sendErr = unix.Sendto(int(fd), packet, unix.MSG_DONTWAIT, to) })
	return errors.Join(err, sendErr)
}

// receive passes each packet to found, until the socket is closed.
func receive(conn *socket.Conn, found func(packet []byte, from netip.Addr)) {
	buffer := make([]byte, 256)
	for {
		n, from, err := conn.Recvfrom(context.Background(), buffer, 0)
		if err != nil {
			return
		}
		var sender netip.Addr
		switch from := from.(type) {
		case *unix.SockaddrInet4:
			sender = netip.AddrFrom4(from.Addr)
		case *unix.SockaddrInet6:
			sender = netip.AddrFrom16(from.Addr)
		}
		found(buffer[:n], sender)
	}
}

func familyOf(ip netip.Addr) int {
	if ip.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// socketAddress returns ip for a socket call. index is the interface for an address that is valid on one link only.
func socketAddress(ip netip.Addr, index int) unix.Sockaddr {
	if ip.Is4() {
		return &unix.SockaddrInet4{Addr: ip.As4()}
	}
	return &unix.SockaddrInet6{Addr: ip.As16(), ZoneId: uint32(index)}
}

func arpBroadcast(index int) unix.Sockaddr {
	protocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP))
	return &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: index, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
}
