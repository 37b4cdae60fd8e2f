package attach

import "time"

// The driver announces a dead connection a moment before it marks the connection as dead. If its thread is delayed in
// between, it drops the replacement socket without an error, and never announces anything again. So a new socket must
// be offered to the kernel repeatedly.

// standbyFor is how long a restarted process keeps offering a connection that the kernel has not taken. So it bounds
// the delay of the driver's thread that such a process can cope with. A Local uses the shorter localStandbyFor, because
// a host may have hundreds of devices, and each extra connection counts towards the server's limit.
const (
	standbyFor      = 30 * time.Second
	localStandbyFor = 5 * time.Second
)

// standby is a new connection that the kernel has not visibly taken, because the device still has a connection from an
// earlier process. This process cannot see whether the earlier connection is dead, so it keeps offering the new one.
// The zero value means no connection.
type standby struct {
	conn  *nbdConn
	until time.Time
}

func (s *standby) close() {
	if s.conn != nil {
		s.conn.sockets.close()
	}
	*s = standby{}
}

// blind reports whether this process cannot tell which sockets the kernel takes. That is so while the device has no
// timeout; see reconfigure.
func (a *attachment) blind() bool { return a.config().timeout == 0 }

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
	case a.standby.conn != nil:
		a.offerStandby()
	case a.sockets.hungUp():
	case a.blind():
		_, _ = a.offer(a.sockets)
	default:
		a.spare, _ = a.offer(a.spare)
	}
}

// offerStandby offers the held connection to the kernel again, and closes it once its time is up. It offers even a
// connection that has ended, because the kernel then announces a dead link again.
func (a *attachment) offerStandby() {
	conn := a.standby.conn
	if rest, _ := a.offer(conn.sockets); len(rest) < len(conn.sockets) && !a.blind() {
		a.standby = standby{}
		a.keep(conn, rest, true)
		a.logf("%s continues at %s", a.device.path, conn.server)
	} else if time.Now().After(a.standby.until) {
		a.standby.close()
	}
}
