package attach

import "time"

// The driver announces a dead connection a moment before it marks it as dead. If its thread is held up in between,
// it drops the replacement without an error, and never announces anything again. So one offer is not enough.

// standbyFor is how long a standby connection is offered. It bounds the delay that a restarted process survives.
// It is shorter for a Local: a host may have hundreds, and each standby counts towards its server's limit.
const (
	standbyFor      = 30 * time.Second
	localStandbyFor = 5 * time.Second
)

// standby is a connection that the kernel was not seen to take while it had one from an earlier process. This process
// cannot see whether that one is dead. The zero value is none.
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

// blind reports whether the kernel hides which sockets it takes; see reconfigure.
func (a *attachment) blind() bool { return a.config().timeout == 0 }

// offer passes sockets to the kernel until it has no dead one left to replace, and returns the rest.
func (a *attachment) offer(list sockets) (rest sockets, err error) {
	for ; len(list) > 0; list = list[1:] {
		if taken, err := a.kernel.reconfigure(a.config(), list[0]); !taken {
			return list, err
		}
	}
	return nil, nil
}

// offerAgain offers the sockets that the kernel may lack. That is harmless if it has them: it shuts a socket down
// before it replaces it, so an open one never gets a second place. The caller has checked that the device is ours,
// and its next check finds the cause of an error.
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

// offerStandby offers the standby, even an ended one, because the kernel then announces a dead link again.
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
