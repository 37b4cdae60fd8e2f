package attach

import (
	"math"

	"golang.org/x/sys/unix"
)

// The driver sends a request in the context of the program that makes it. If the send waits for buffer space and a
// signal interrupts it, newer kernels leave the rest of the send to a worker. When the connection ends, that worker
// fails the request with EIO instead of resending it. So the send buffer must be so large that a send never waits.

// sendBufferBytes is the largest send buffer that the kernel accepts. It is a limit, not an allocation: the socket
// holds at most a copy of the requests in flight, 128 for each connection.
const sendBufferBytes = math.MaxInt32 / 2

// growSendBuffer lifts the limits of a socket's send buffer. It ignores errors, because smallBuffer detects a failure
// later.
func growSendBuffer(fd int, tcp bool) {
	// Without CAP_NET_ADMIN, SO_SNDBUF is capped at net.core.wmem_max. Do not set it for TCP, whose automatic sizing
	// usually exceeds that cap.
	if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, sendBufferBytes) != nil && !tcp {
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, sendBufferBytes)
	}
	if tcp { // net.ipv4.tcp_notsent_lowat would make sends wait too
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, math.MaxInt32)
	}
}

// smallBuffer returns a warning if the send buffer is so small that a send may have to wait, and otherwise "".
func (s sockets) smallBuffer() string {
	if n, err := unix.GetsockoptInt(int(s[0].Fd()), unix.SOL_SOCKET, unix.SO_SNDBUF); err != nil || n >= sendBufferBytes {
		return ""
	}
	return "the connection's send buffer is small, so a program that receives signals may get an I/O error at a failover; grant this process CAP_NET_ADMIN"
}
