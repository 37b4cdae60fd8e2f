package attach

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// Only the kernel's per-request timer resends a request that was in flight when its server died. The timer
// starts with the request and has two modes:
//
//	NBD_ATTR_TIMEOUT set   ends the connection, also that of a server that is slow, and sends again
//	NBD_ATTR_TIMEOUT 0     sends again if the connection was replaced since, else logs a line and waits
//
// The kernel adds a little over a second to each repetition. After a server hangs, the timer first expires before
// the new connection exists, so requests pause for twice the timeout plus that second.
//
// The second, resend-only mode allows a short timeout, but this process must then abandon hung servers
// itself. It cannot abandon the connection of an earlier process, so an adopted device is in the first mode until
// that connection ends. A device with several connections is always in the first mode (connections.go), and a
// Local is always in the second.

const (
	silencePoll = 125 * time.Millisecond
	// slowServerTimeout is the minimum timeout in the mode in which the kernel closes the connection of an overdue request, if
	// this process made that connection. So it is the time that a slow server has for a request.
	slowServerTimeout = 10 * time.Second
	resendOnlyEvery   = 10 * time.Second // interval between attempts to switch to resend-only mode
)

// config returns the device's settings for the kernel. A timeout of 0 selects resend-only mode.
func (a *attachment) config() deviceConfig {
	c := a.usualConfig()
	if c.timeout > 0 {
		c.timeout = max(c.timeout, a.backlog.timeout)
	}
	return c
}

// usualConfig returns the device's settings without the longer timeout that a long queue of requests needs; see
// backlog.go.
func (a *attachment) usualConfig() deviceConfig {
	c := deviceConfig{index: a.device.index, backend: a.backend(), blockBytes: a.blockBytes, deadTimeout: a.GiveUp}
	switch {
	case a.several():
		c.timeout = a.timeout()
	case a.resendOnly, a.local != nil:
	// An earlier process's connection: keep the timeout short, because a failover takes that long, while a slow server
	// costs just one reconnect.
	case a.sockets == nil:
		c.timeout = wholeSeconds(a.timeout())
	default:
		c.timeout = max(wholeSeconds(a.timeout()), slowServerTimeout)
	}
	return c
}

// wholeSeconds rounds up to the unit of the driver's timeouts.
func wholeSeconds(d time.Duration) time.Duration { return (d + time.Second - 1).Truncate(time.Second) }

// setResend sets the period of the kernel's request timer through sysfs. Some kernels block here until in-flight
// requests complete. The function before may reset that period, so setResend calls it ahead of the write, and only once
// the sysfs file has proved writable.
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

// switchToResendOnly puts an adopted device into resend-only mode once this process owns its connection.
func (a *attachment) switchToResendOnly(now time.Time) {
	if a.resendOnly || a.sockets == nil || a.several() || now.Before(a.resendOnlyRetry) {
		return
	}
	a.resendOnlyRetry = now.Add(resendOnlyEvery)
	a.resendOnly = a.enterResendOnly()
}

// enterResendOnly switches the device to resend-only mode, in which the kernel's timer never closes a connection, and
// reports success. It switches only while requests are completing.
func (a *attachment) enterResendOnly() bool {
	if !a.device.progressing() {
		return false
	}
	a.device.widenRequests() // the earlier process may not have raised the request size
	return a.device.setResend(a.timeout(), func() error { return a.kernel.clearTimeout(a.device.index, a.backend()) }) == nil
}

// prepareUnattended prepares a device that stays attached after this process exits. Nothing will then replace a connection
// that the kernel's timer closes, so it selects resend-only mode, or else a long timeout.
func (a *attachment) prepareUnattended() {
	if a.resendOnly || a.several() || a.checkOwned() != nil || a.enterResendOnly() {
		return
	}
	c := a.config()
	c.timeout = max(c.timeout, slowServerTimeout)
	_ = a.kernel.setTimes(c) // the error is ignored, because the caller already reports that nobody reconnects the device
}

// abandonSilentServer shuts the connection down if its server is unresponsive and another server serves the volume, or if the
// connection itself is dead. The kernel then reports a dead link, which triggers reconnect.
func (a *attachment) abandonSilentServer(now time.Time) {
	if a.sockets == nil || a.local != nil {
		return // the kernel's timeout closes an earlier process's connection, and a Local has no other server
	}
	done, open := a.device.requests()
	a.followBacklog(now, done, open)
	a.lookout.Token = a.tenure.Token()
	if a.showsFixedState() || a.ReadOnly {
		a.lookout.Token = 0
	}
	a.lookout.Servers = a.servers()
	next := a.lookout.Look(now, a.server, open > 0, done)
	switch {
	case next == "":
		return
	case next != a.server:
		a.logf("%s does not answer; trying %s, which serves %s", a.server, next, a.Volume)
	case slices.ContainsFunc(a.sockets, func(f *os.File) bool { return unacknowledged(f, a.Silence) }):
		a.logf("%s serves %s, but the connection of %s to it is dead; reconnecting", a.server, a.Volume, a.device.path)
	default:
		return // the server is only slow
	}
	a.next = max(0, slices.Index(a.lookout.Servers, next))
	a.leaving = true
	a.sockets.shutdown()
}

// unacknowledged reports whether sent data has had no TCP ack for the given time. A live host acknowledges
// data even if its process is not reading.
func unacknowledged(socket *os.File, silence time.Duration) bool {
	info, err := unix.GetsockoptTCPInfo(int(socket.Fd()), unix.IPPROTO_TCP, unix.TCP_INFO)
	return err == nil && info.Unacked > 0 && time.Duration(info.Last_ack_recv)*time.Millisecond >= silence
}
