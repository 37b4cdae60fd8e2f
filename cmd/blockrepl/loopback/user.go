package loopback

import (
	"cmp"
	"net"

	"golang.org/x/sys/unix"
)

// User returns the user of this host who owns the other end of conn, a unix socket or a TCP connection. The name is
// the uid in digits if the user has no other. User fails for a connection from another host.
func User(conn net.Conn) (uid int, name string, err error) {
	var o owner
	switch conn := conn.(type) {
	case *net.UnixConn:
		o.uid, err = peerUID(conn)
	case *net.TCPConn:
		o, err = ownerOf(conn)
	case interface{ NetConn() net.Conn }:
		return User(conn.NetConn())
	default:
		err = ErrClosed
	}
	if err != nil {
		return 0, "", err
	}
	return o.uid, userName(o.uid), nil
}

func peerUID(conn *net.UnixConn) (int, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	var peer *unix.Ucred
	closed := raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err := cmp.Or(closed, err); err != nil {
		return 0, err
	}
	return int(peer.Uid), nil
}
