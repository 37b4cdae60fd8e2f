package attach

import "time"

// The driver announces a dead connection a moment before it marks the connection as dead. If its thread is delayed in
// between, it drops the replacement socket without an error, and never announces anything again. So a new socket must
// be offered to the kernel repeatedly.

// pendingFor is how long a restarted process keeps offering a connection that the kernel has not taken. So it bounds
// the delay of the driver's thread that such a process can cope with. A Local uses the shorter localPendingFor, because
// a host may have hundreds of devices, and each extra connection counts towards the server's limit.
const (
	pendingFor      = 30 * time.Second
	localPendingFor = 5 * time.Second
)

// pendingConn is a new connection that the kernel has not visibly taken, because the device still has a connection from an
// earlier process. This process cannot see whether the earlier connection is dead, so it keeps offering the new one.
// The zero value means no connection.
type pendingConn struct {
	conn  *nbdConn
	until time.Time
}

func (s *pendingConn) close() {
	if s.conn != nil {
		s.conn.sockets.close()
	}
	*s = pendingConn{}
}

// hidesTakenSockets reports whether this process cannot tell which sockets the kernel takes. That is so while the device has no
// timeout; see reconfigure.
func (a *attachment) hidesTakenSockets() bool { return a.config().timeout == 0 }

// offer passes sockets to the kernel until the kernel has no dead socket left to replace. It returns the sockets that
// were not taken.
func (a *attachment) offer(list sockets) (rest sockets, err error) {
	for ; len(list) > 0; list = list[1:] {
		if taken, err := a.kernel.reconfigure(a.config(), list[0]); !taken {
			return list, err
		}
	}
	return nil, nil
}

// offerAgain offers the kernel the sockets that it may have dropped. That is harmless if the kernel has them, because
// it shuts a socket down before it replaces it, so an open socket is never added twice. The caller has checked that the
// device is ours. Errors are ignored, because the caller's next check finds their cause.
func (a *attachment) offerAgain() {
	switch {
	case a.pendingConn.conn != nil:
		a.offerPending()
	case a.sockets.hungUp():
	case a.hidesTakenSockets():
		_, _ = a.offer(a.sockets)
	default:
		a.spare, _ = a.offer(a.spare)
	}
}

// offerPending offers the pending connection to the kernel again, and closes it once its time is up. It offers even a
// connection that has ended, because the kernel then announces a dead link again.
func (a *attachment) offerPending() {
	conn := a.pendingConn.conn
	if rest, _ := a.offer(conn.sockets); len(rest) < len(conn.sockets) && !a.hidesTakenSockets() {
		a.pendingConn = pendingConn{}
		a.keep(conn, rest, true)
		a.logf("%s continues at %s", a.device.path, conn.server)
	} else if time.Now().After(a.pendingConn.until) {
		a.pendingConn.close()
	}
}
