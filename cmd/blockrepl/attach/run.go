package attach

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	systemd "github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sys/unix"
)

// Limits and intervals.
const (
	dialWait     = 5 * time.Second       // connect and negotiate with one server
	retryMin     = 50 * time.Millisecond // pause after a round over all servers, doubled each round
	retryMax     = 2 * time.Second       // upper bound of that pause
	checkEvery   = time.Second           // interval between checks that this process still owns the device
	busyWait     = 2 * time.Second       // outlasts brief opens of an unattached device, such as udev's
	busyPoll     = 500 * time.Millisecond
	waitLogEvery = time.Minute // rate limit for logging changed wait reasons
)

// attachment is one device kept attached.
//
// Invariant: token increases with every connection, even across restarts. It follows the clock, or the
// servers' newest token if the clock went backwards.
type attachment struct {
	Options

	device      nbdDevice
	export      string  // the export name that the server resolved At to
	foreignMark *string // the device's mark if another program attached it, else nil
	kernel      *nbdKernel
	token       uint64
	goodToken   uint64 // of the last connection that a server accepted
	admitted    bool   // a server has accepted this process at least once
	ours        bool   // the device was attached by this process or its predecessor
	next        int    // index in servers to try first, modulo their number
	known       client.ServerList
	// The kernel's current connections. These fields are zero if an earlier process made them.
	sockets   sockets
	spare     sockets // those that the kernel has not taken yet
	server    client.Addr
	connected time.Time
	leaving   bool // leaveSilent has shut them down

	standby standby
	lookout client.Lookout
	// resendOnly means that the kernel's timer never closes the connection (silence.go). Invariant: it
	// implies sockets != nil.
	resendOnly      bool
	resendOnlyRetry time.Time // when to retry switchToResendOnly
	hungUpChecks    int       // consecutive checks that found the socket closed without a kernel event
	size            int64     // minimum size of the volume, in bytes
	waitReason      string
	waitLogged      time.Time // when waitReason was logged
}

// errDetached means that the device is no longer attached, or now belongs to another program.
var errDetached = errors.New("was detached by another program")

// run connects, watches and reconnects until ctx ends.
func (a *attachment) run(ctx context.Context) error {
	// Subscribe before connecting, so that no dead link is missed.
	dead, err := a.kernel.deadLinks(ctx, a.device.index)
	if err != nil {
		return err
	}
	defer a.known.Close()
	defer a.standby.close()
	if err := a.start(ctx); err != nil {
		if ctx.Err() == nil {
			return err
		}
		if a.checkOwned() != nil {
			return nil // stopped before anything was attached
		}
	}
	if a.Ready != nil {
		a.Ready()
	} else { // mounts ordered after the unit wait for this; an error only means that systemd is not listening
		_, _ = systemd.SdNotify(false, systemd.SdNotifyReady)
	}
	larger := a.followSize(ctx)
	a.lookout = client.Lookout{As: client.Opener{Client: a.Client}, Volume: a.Volume}
	defer a.lookout.Close()
	silent := time.NewTicker(silencePoll)
	defer silent.Stop()
	look := time.NewTicker(checkEvery)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return a.leave()
		case _, ok := <-dead:
			if ctx.Err() != nil {
				continue // let the ctx.Done case exit
			}
			if !ok {
				return errors.New("attach: the kernel's messages ended")
			}
			err = a.onDeadLink(ctx)
		case offer := <-larger:
			a.grow(offer)
		case <-a.lookout.Answered():
			a.leaveSilent(time.Now())
		case now := <-silent.C:
			a.leaveSilent(now)
			if now.Sub(a.connected) < checkEvery && a.checkOwned() == nil {
				a.offerAgain()
			}
		case now := <-look.C:
			if err = a.checkOwned(); err == nil && a.endedQuietly() {
				err = a.reconnect(ctx)
			}
			if err == nil {
				a.offerAgain()
			}
			a.switchToResendOnly(now)
		}
		if errors.Is(err, errDetached) {
			return a.exitDetached()
		}
		if errors.Is(err, errReplaced) {
			return a.exitReplaced(err)
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
}

// start attaches the device, or adopts it from an earlier process. If an unattached device is held open, it
// retries until the holder closes it: briefly, or indefinitely with Wait.
func (a *attachment) start(ctx context.Context) error {
	for began := time.Now(); ; {
		conn, err := a.begin(ctx)
		if err == nil {
			a.ours = true
			where := " at " + string(a.server)
			switch {
			case a.Writable:
				where = ", and can be written to until it is detached"
			case a.server == "":
				where = " over the connection that it had"
			case len(a.sockets) > 1:
				where += fmt.Sprintf(" over %d connections", len(a.sockets))
			}
			a.logf("%s is %s%s, %s, client %s", a.device.path, a.source(), where, units.Bytes(a.deviceSize(conn)), a.Client)
			return nil
		}
		if !errors.Is(err, unix.EBUSY) || !a.Wait && (a.device.attached() || time.Since(began) > busyWait) {
			return err
		}
		if a.Wait {
			a.logWait(strings.TrimPrefix(err.Error(), "attach "+a.device.path+": "))
		}
		// Poll sysfs, because the kernel logs every command that it rejects.
		for busy := true; busy; busy = a.device.attached() {
			if err := pause(ctx, busyPoll); err != nil {
				return err
			}
		}
	}
}

// begin connects to a server and passes the connection to the kernel.
func (a *attachment) begin(ctx context.Context) (*nbdConn, error) {
	mark, _ := a.device.backend()
	a.adoptConnections(mark)
	again := mark == a.backend() && a.kernel.has(a.device.index, mark)
	if again {
		a.size = a.device.size()
	} else if a.device.attached() {
		return nil, a.kernelFailure(unix.EBUSY) // fail before contacting a server
	}
	conn, err := a.dialAny(ctx, !again && !a.Wait)
	if err != nil {
		return nil, err
	}
	var rest sockets
	if again {
		a.resendOnly = false
		rest, err = a.offer(conn.sockets)
	} else {
		a.Connections = len(conn.sockets)
		a.resendOnly = !a.several() && a.device.setResend(a.timeout(), func() error { return nil }) == nil
		if err = a.kernel.connect(a.config(), conn); err == nil {
			a.device.widenRequests()
		}
	}
	a.keep(conn, rest, err == nil && len(rest) < len(conn.sockets))
	if err != nil {
		a.standby.close()
		return nil, a.kernelFailure(err)
	}
	return conn, nil
}

// keep records conn as current if the kernel adopted it. Otherwise conn is closed, or becomes the standby.
func (a *attachment) keep(conn *nbdConn, spare sockets, taken bool) {
	a.known.Follow(new(client.Opener), a.Volume, conn.server)
	a.standby.close()
	switch {
	case !taken && a.sockets == nil:
		a.standby = standby{conn, time.Now().Add(standbyFor)}
		return
	case !taken:
		conn.sockets.close()
		return
	}
	a.sockets.close()
	a.sockets, a.spare, a.server = conn.sockets, spare, conn.server
	a.connected, a.leaving, a.hungUpChecks = time.Now(), false, 0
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

// deviceSize returns the size from sysfs, or the negotiated size until sysfs is updated.
func (a *attachment) deviceSize(conn *nbdConn) int64 {
	if size := a.device.size(); size > 0 {
		return size
	}
	return conn.info.Size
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
		a.stayIfSlow(ctx)
	}
	conn, err := a.dialAny(ctx, false)
	if err != nil {
		return err
	}
	rest := conn.sockets
	if !a.resendOnly || a.sockets.hungUp() {
		rest, err = a.offer(rest) // offerAgain repeats this if it came too early
	}
	taken := err == nil && (cut || len(rest) < len(conn.sockets)) // after a cut, the kernel will ask for the rest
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

func to(server client.Addr) string {
	if server == "" {
		return ""
	}
	return " to " + string(server)
}

// checkOwned returns errDetached unless the device is attached with our mark. It must be polled, because the
// kernel sends no event when another program detaches the device.
func (a *attachment) checkOwned() error {
	mark, marked := a.device.backend()
	if !a.device.attached() || marked && mark != a.backend() || !a.kernel.has(a.device.index, a.backend()) {
		return errDetached
	}
	return nil
}

// exitDetached returns the result of run after another program detached the device. The detach is assumed to
// be deliberate, so it is an error only if the device was reattached or still has users, whose requests now
// fail.
func (a *attachment) exitDetached() error {
	mark, marked := a.device.backend()
	names, lasting := a.device.users()
	for began := time.Now(); len(names) > 0 && !lasting && time.Since(began) < detachWait; {
		_ = pause(context.Background(), detachAgain)
		names, lasting = a.device.users()
	}
	switch {
	case marked && mark != a.backend():
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("attach: %s %w, and attached to something else", a.device.path, errDetached)}
	case len(names) > 0:
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("attach: %s %w while it is in use (%s): requests to it fail", a.device.path, errDetached, usersText(names)),
			Next: "end that use (umount), then run the same command again"}
	}
	a.logf("%s %v", a.device.path, errDetached)
	return nil
}

// logWait logs the reason for waiting when it changes, at most once per waitLogEvery.
func (a *attachment) logWait(why string) {
	if why == a.waitReason || a.waitReason != "" && time.Since(a.waitLogged) < waitLogEvery {
		return
	}
	a.waitReason, a.waitLogged = why, time.Now()
	a.logf("%s waits: %s", a.device.path, why)
}

// logf prints a line and publishes it for `systemctl status`.
func (a *attachment) logf(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	fmt.Fprintln(a.Out, line)
	_, _ = systemd.SdNotify(false, "STATUS="+strings.ReplaceAll(line, "\n", "; "))
}

// pause sleeps for d, or returns ctx's error if it is cancelled first.
func pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// backend returns the mark that the kernel stores with the device. The kernel rejects changes that carry
// another mark.
func (a *attachment) backend() string {
	if a.foreignMark != nil {
		return *a.foreignMark
	}
	mark := "blockrepl"
	if a.several() {
		mark = markSeveral + strconv.Itoa(a.Connections)
	}
	mark += ":" + a.source() + ":" + a.Client
	if a.Writable { // a later process must not adopt a layer
		mark += ":" + strconv.Itoa(os.Getpid())
	}
	return mark
}

// source names the attached volume and, if any, its bookmark or time.
func (a *attachment) source() string {
	if a.At == "" {
		return a.Volume
	}
	return a.Volume + "?at=" + a.At
}

func (a *attachment) config() deviceConfig {
	c := deviceConfig{index: a.device.index, backend: a.backend(), deadTimeout: a.GiveUp}
	switch {
	case a.several():
		c.timeout = a.timeout()
	case !a.resendOnly:
		c.timeout = max(a.timeout(), cutAfter)
	}
	return c
}

func (a *attachment) kernelFailure(err error) error {
	f := &term.Failure{Code: term.ExitError, Err: fmt.Errorf("attach %s: %w", a.device.path, err)}
	switch mark, _ := a.device.backend(); {
	case errors.Is(err, unix.EPERM):
		f.Next = "run as root"
	case !errors.Is(err, unix.EBUSY):
	case mark == a.backend() || !a.device.attached():
		names, _ := a.device.users()
		f.Err = fmt.Errorf("attach %s: it was detached, but is still in use (%s): %w", a.device.path, usersText(names), err)
		f.Next = "end that use (umount), or " + freeDeviceHint()
	default:
		f.Err = fmt.Errorf("attach %s: another program has it attached: %w", a.device.path, err)
		f.Next = freeDeviceHint()
	}
	return f
}
