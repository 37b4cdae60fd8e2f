package attach

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// A request that was under way when its server died is sent again by the kernel's timer for it, and by
// nothing else. The kernel has two ways to use that timer, which begins with the request:
//
//	NBD_ATTR_TIMEOUT set   ends the connection, also that of a server that is slow, and sends again
//	NBD_ATTR_TIMEOUT 0     sends again if the connection was replaced since, else logs a line and waits
//
// With the second one it can be short. Then it is this program that leaves a server which hangs.

const (
	silencePoll = 250 * time.Millisecond
	// cutAfter is the least time-out of the first way: a slow server has that long for a request.
	cutAfter        = 10 * time.Second
	resendOnlyEvery = 10 * time.Second // tries to change to the second
)

// setResend has the kernel look at each request after this time, and so on. Some kernels wait here for
// all requests under way. With an error nothing has changed: /sys may be read-only. Before the change
// comes what undoes it.
func (d nbdDevice) setResend(after time.Duration, before func() error) error {
	f, err := os.OpenFile(d.file("queue/io_timeout"), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if err = before(); err == nil {
		_, err = f.WriteString(strconv.FormatInt(after.Milliseconds(), 10))
	}
	return errors.Join(err, f.Close())
}

// switchToResendOnly changes an attached device to the second way, once its connection is this program's: it was taken
// over from a program before this one. It does so while requests get answered.
func (a *attachment) switchToResendOnly(now time.Time) {
	if a.resendOnly || a.socket == nil || now.Before(a.resendOnlyRetry) {
		return
	}
	a.resendOnlyRetry = now.Add(resendOnlyEvery)
	if !a.device.progressing() {
		return
	}
	a.resendOnly = a.device.setResend(a.Timeout, func() error {
		return a.kernel.clearTimeout(a.device.index, a.backend())
	}) == nil
}

// leaveSilent ends the connection when its server answers nothing and another one serves the volume. The
// kernel announces that as any other dead link, and reconnect goes on.
func (a *attachment) leaveSilent(now time.Time) {
	if a.socket == nil {
		return // from before this program: the kernel's own time-out ends it
	}
	done, open := a.device.requests()
	if a.lookout.Token = a.token; a.At != "" || a.ReadOnly {
		a.lookout.Token = 0
	}
	next := a.lookout.Look(now, a.server, open > 0, done)
	switch {
	case next == "":
		return
	case next != a.server:
		a.logf("%s does not answer; trying %s, which serves %s", a.server, next, a.Volume)
	case unacknowledged(a.socket, a.Silence):
		a.logf("%s serves %s, but the connection of %s to it is dead; reconnecting", a.server, a.Volume, a.device.path)
	default:
		return // it is slow
	}
	a.next = max(0, slices.Index(a.Servers, next))
	_ = unix.Shutdown(int(a.socket.Fd()), unix.SHUT_RDWR) // it may have ended just now
}

// unacknowledged reports whether the host at the other end has not confirmed what was sent to it for so long. One
// that lives confirms also what its program does not take.
func unacknowledged(socket *os.File, silence time.Duration) bool {
	info, err := unix.GetsockoptTCPInfo(int(socket.Fd()), unix.IPPROTO_TCP, unix.TCP_INFO)
	return err == nil && info.Unacked > 0 && time.Duration(info.Last_ack_recv)*time.Millisecond >= silence
}
