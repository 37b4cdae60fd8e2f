package peer

import (
	"net"

	"golang.org/x/sys/unix"
)

// UnsentLimiter is a connection whose Write waits while more than so many bytes have not left the host. The connections of a
// simulated Net may implement it.
type UnsentLimiter interface{ LimitUnsent(bytes int) }

// unsentLimit keeps the queue in a link's socket short, because nothing can overtake the bytes there. The kernel would queue
// up to 4 MiB, which is 3 s at 10 Mbit/s. The bytes that TCP has in flight do not count, so a long path stays full.
type unsentLimit struct {
	conn  UnsentLimiter // nil if the connection has no such limit
	bytes int64
}

func newUnsentLimit(conn net.Conn) unsentLimit {
	if tcp, ok := conn.(*net.TCPConn); ok {
		return unsentLimit{conn: tcpLimiter{tcp}}
	}
	limiter, _ := conn.(UnsentLimiter)
	return unsentLimit{conn: limiter}
}

// limit sets the limit to about n bytes. It spares the system call unless that doubles or halves the limit.
func (u *unsentLimit) limit(n int64) {
	if u.conn != nil && (n >= 2*u.bytes || 2*n <= u.bytes) {
		u.bytes = n
		u.conn.LimitUnsent(int(min(n, 1<<30)))
	}
}

type tcpLimiter struct{ *net.TCPConn }

// LimitUnsent ignores errors, because only a closed socket has any.
func (t tcpLimiter) LimitUnsent(bytes int) {
	if raw, err := t.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, bytes) })
	}
}
