package attach

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"golang.org/x/sys/unix"
)

// Run and Local both use this file. connect or adopt gives the kernel the device's first connection, and watch replaces
// each connection that dies.

// connect attaches a free device. After an error the caller still owns conn.
func (a *attachment) connect(conn *nbdConn) error {
	a.Connections = len(conn.sockets)
	a.resendOnly = !a.several() && a.device.setResend(a.timeout(), func() error { return nil }) == nil
	if err := a.kernel.connect(a.config(), conn); err != nil {
		a.resendOnly = false
		return err
	}
	a.device.widenRequests()
	a.keep(conn, nil, true)
	a.switchToResendOnly(time.Now()) // try again, because the device may not have existed in sysfs before the connect
	return nil
}

// adopt takes over a device from an earlier process, whose connection may or may not work. After an error the
// caller still owns conn.
func (a *attachment) adopt(conn *nbdConn) error {
	rest, err := a.offer(conn.sockets)
	if err == nil {
		a.keep(conn, rest, len(rest) < len(conn.sockets) && !a.hidesTakenSockets())
	}
	return err
}

// watch keeps the device connected until ctx ends or reconnecting fails. It returns errDetached if the device is gone.
// dead signals a dead connection, and larger, which may be nil, delivers the new size of a grown volume.
func (a *attachment) watch(ctx context.Context, dead <-chan struct{}, larger <-chan int64) (err error) {
	a.lookout = client.Lookout{As: client.Opener{Client: a.Client}, Volume: a.Volume}
	if a.Backup { // probe the servers with the backup, because the live volume may be gone
		a.lookout.As = client.Opener{Client: a.Client, Backup: true, At: a.pin}
	}
	defer a.lookout.Close()
	silent := time.NewTicker(silencePoll)
	defer silent.Stop()
	look := time.NewTicker(checkEvery)
	defer look.Stop()
	for err == nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case _, ok := <-dead:
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if !ok {
				return errors.New("attach: the kernel's messages ended")
			}
			err = a.onDeadLink(ctx)
		case size := <-larger:
			a.grow(size)
		case <-a.lookout.Answered():
			a.abandonSilentServer(time.Now())
		case now := <-silent.C:
			a.abandonSilentServer(now)
			if now.Sub(a.connected) < checkEvery && a.checkOwned() == nil {
				a.offerAgain()
			}
		case now := <-look.C:
			if err = a.checkOwned(); err == nil && a.endedQuietly() {
				err = a.reconnect(ctx)
			}
			if err == nil {
				a.offerAgain()
				a.switchToResendOnly(now)
			}
		}
	}
	return err
}

func (a *attachment) reconnect(ctx context.Context) error {
	if err := a.checkOwned(); err != nil {
		return err
	}
	began := time.Now()
	a.logf("connection%s died", to(a.server))
	cut := a.several() && a.sockets != nil
	if cut {
		a.sockets.shutdown()
	}
	conn, err := a.redial(ctx)
	if err != nil {
		return err
	}
	rest := conn.sockets
	if !a.hidesTakenSockets() || a.sockets == nil || a.sockets.hungUp() {
		rest, err = a.offer(rest) // offerAgain repeats the offer if the kernel was not ready for it
	}
	// If we shut the old sockets down, the kernel will report each as dead, and then take the remaining new ones.
	taken := err == nil && (cut || len(rest) < len(conn.sockets))
	a.keep(conn, rest, taken)
	switch {
	case errors.Is(err, unix.EINVAL) && a.checkOwned() != nil:
		return errDetached
	case err != nil:
		return a.kernelFailure(err)
	case !taken:
		a.logf("%s keeps its connection, which works", a.device.path)
		return nil
	}
	a.logf("%s continues at %s after %s", a.device.path, conn.server, term.HumanDuration(time.Since(began)))
	return nil
}

// redial opens a new connection in place of one that has died. It keeps trying the servers until one serves the volume,
// the error is final, or ctx ends.
func (a *attachment) redial(ctx context.Context) (*nbdConn, error) {
	if a.local != nil {
		return a.local.dial(ctx)
	}
	if a.sockets == nil {
		a.preferResponsive(ctx)
	} else if a.several() {
		a.stayIfSlow(ctx)
	}
	return a.dialAny(ctx, false)
}

func to(server client.Addr) string {
	if server == "" {
		return ""
	}
	return " to " + string(server)
}

// checkOwned returns errDetached unless the device is attached with our backend identifier. It must be polled, because
// the kernel sends no event when another program detaches the device.
func (a *attachment) checkOwned() error {
	backendID, identified := a.device.backend()
	if !a.device.attached() || identified && backendID != a.backend() || !a.kernel.has(a.device.index, a.backend()) {
		return errDetached
	}
	return nil
}

// keep makes conn the device's current connection if the kernel has taken it; spare are the sockets of conn that the
// kernel has not taken yet. Otherwise keep closes conn, or holds it to offer again if the device still has an earlier
// process's connection.
func (a *attachment) keep(conn *nbdConn, spare sockets, taken bool) {
	if a.local == nil && !a.Backup {
		a.known.Follow(new(client.Opener), a.Volume, conn.server)
	}
	a.pendingConn.close()
	switch {
	case !taken && a.sockets == nil:
		a.pendingConn = pendingConn{conn, time.Now().Add(pendingFor)}
		if a.local != nil {
			a.pendingConn.until = time.Now().Add(localPendingFor)
		}
		return
	case !taken:
		conn.sockets.close()
		return
	}
	before := a.config()
	a.sockets.close()
	a.sockets = conn.sockets
	a.spare = spare
	a.server = conn.server
	a.connected = time.Now()
	a.leaving = false
	a.hungUpChecks = 0
	if c := a.config(); c != before {
		_ = a.kernel.setTimes(c) // the error is ignored, because the next periodic check finds its cause
	}
	if warning := conn.sockets.smallBuffer(); warning != "" && !a.warned {
		a.warned = true
		a.logf("%s: %s", a.device.path, warning)
	}
}

// closeSockets releases this process's descriptors. The device keeps its connections.
func (a *attachment) closeSockets() {
	a.pendingConn.close()
	a.sockets.close()
	a.sockets = nil
	a.spare = nil
	a.resendOnly = false
}

// endedQuietly reports whether a connection has been closed for a full check interval without a kernel
// event. That happens when another program, such as busybox, disconnects by ioctl and leaves the device
// configured.
func (a *attachment) endedQuietly() bool {
	if !a.sockets.hungUp() {
		a.hungUpChecks = 0
		return false
	}
	a.hungUpChecks++
	return a.hungUpChecks > 1
}
