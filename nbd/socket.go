package nbd

import (
	"math"
	"net"
	"strconv"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// writev writes the pieces of iov.
func writev(fd uintptr, iov []unix.Iovec) (int, syscall.Errno) {
	n, _, e := unix.Syscall(unix.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&iov[0])), uintptr(len(iov)))
	return int(n), e
}

// rawConn returns the socket under conn, or nil if it has none (a pipe).
func rawConn(conn net.Conn) syscall.RawConn {
	sc, ok := conn.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return nil
	}
	return raw
}

// peek holds the state of one poll call that asks whether a socket's peer has gone. Peeks are pooled, because the
// closure would otherwise be allocated for every write request.
type peek struct {
	fn   func(fd uintptr)
	gone bool
	pfd  [1]unix.PollFd
}

var peeks = sync.Pool{New: func() any {
	p := &peek{}
	p.fn = func(fd uintptr) {
		// The kernel sets RDHUP as soon as the peer's FIN has arrived, even if unread data precedes it. That is exactly
		// the case of a server that was paused, and then finds requests of a client that has long moved on. A peer that
		// closes only its sending side also counts as gone, because NBD has no half-open connections.
		p.pfd[0] = unix.PollFd{Fd: int32(fd), Events: unix.POLLRDHUP}
		n, err := unix.Poll(p.pfd[:], 0)
		p.gone = err == nil && n > 0
	}
	return p
}}

// peerGone reports whether the peer of raw has closed the connection, or the connection has failed.
func peerGone(raw syscall.RawConn) bool {
	p := peeks.Get().(*peek)
	defer peeks.Put(p)
	p.gone = false
	if err := raw.Control(p.fn); err != nil {
		return true // closed on our side
	}
	return p.gone
}

// peerAddr names the other end without its port: the host, or "unix:uid=N" from SO_PEERCRED, or "".
func peerAddr(conn net.Conn, raw syscall.RawConn) string {
	switch a := conn.RemoteAddr().(type) {
	case *net.TCPAddr:
		ip := a.AddrPort().Addr().Unmap()
		return ip.String()
	case *net.UnixAddr:
		name := "unix"
		control(raw, func(fd int) {
			if cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
				name = "unix:uid=" + strconv.FormatUint(uint64(cred.Uid), 10)
			}
		})
		return name
	case nil:
		return ""
	default:
		return a.String()
	}
}

// peerPID returns the id of the process that has connected to a unix socket, or 0. The kernel gives 0 for a process
// outside this pid namespace.
func peerPID(conn net.Conn, raw syscall.RawConn) (pid int) {
	if _, ok := conn.RemoteAddr().(*net.UnixAddr); ok {
		control(raw, func(fd int) {
			if cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
				pid = int(cred.Pid)
			}
		})
	}
	return pid
}

// tune sets the options of an accepted socket. It ignores errors, because they mean only that the connection is already
// dead, or will be a little slower.
func tune(conn net.Conn, keepAlive time.Duration) {
	switch t := conn.(type) {
	case *net.TCPConn:
		_ = t.SetNoDelay(true)
		_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: keepAlive / 2, Interval: keepAlive / 2 / keepAliveProbes, Count: keepAliveProbes})
		setUserTimeout(t, keepAlive)
		unpace(t)
	case *net.UnixConn:
		// Enlarge the send buffer, because a unix socket's buffer does not grow by itself as TCP's does. With the usual
		// 208 KiB, a large reply would wait a dozen times. SO_SNDBUFFORCE can exceed net.core.wmem_max, but needs a
		// privilege.
		control(rawConn(t), func(fd int) {
			if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, unixSendBytes) != nil {
				_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, unixSendBytes)
			}
		})
	}
}

// control calls fn with the descriptor of raw, unless raw is nil or closed.
func control(raw syscall.RawConn, fn func(fd int)) {
	if raw != nil {
		_ = raw.Control(func(fd uintptr) { fn(int(fd)) })
	}
}

// setUserTimeout sets TCP_USER_TIMEOUT, which bounds how long data or a zero-window probe may stay unacknowledged. Without it
// the kernel would retry for about 15 minutes, and it sends no keep-alives meanwhile.
func setUserTimeout(t *net.TCPConn, after time.Duration) {
	control(rawConn(t), func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(min(after.Milliseconds(), math.MaxInt32)))
	})
}

// unpace turns off pacing congestion control, such as BBR, on a connection within this host. Such a connection has no
// bottleneck to find, and BBR's timers and losses cost a third of a large read's time (1 MiB, depth 4: 2.75 GB/s with
// BBR, 3.9 without).
func unpace(t *net.TCPConn) {
	local, remote := t.LocalAddr().(*net.TCPAddr), t.RemoteAddr().(*net.TCPAddr)
	if !remote.IP.IsLoopback() && !remote.IP.Equal(local.IP) {
		return
	}
	control(rawConn(t), func(fd int) {
		_ = unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno") // always available, even unprivileged
	})
}

// ackNow sends an immediate TCP ACK. QEMU and libnbd send an option's header and data separately without
// TCP_NODELAY, so a delayed ACK would hold the data back for 40 ms.
func ackNow(raw syscall.RawConn) {
	control(raw, func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1) // fails on other sockets than TCP, which do not need it
	})
}
