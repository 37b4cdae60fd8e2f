package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	systemd "github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sys/unix"
)

// Limits and intervals.
const (
	dialWait     = 5 * time.Second       // time to connect to one server and negotiate with it
	retryMin     = 50 * time.Millisecond // pause after a round over all servers, doubled each round
	retryMax     = 2 * time.Second       // upper bound of the pause between rounds over all servers
	checkEvery   = time.Second           // interval between checks that this process still owns the device
	busyWait     = 2 * time.Second       // how long to retry a busy device; outlasts brief opens of an unattached device, such as udev's
	busyPoll     = 500 * time.Millisecond
	waitLogEvery = time.Minute // least time between two log lines about why the device waits
)

// attachment is one device kept attached, by Run or by a Local.
type attachment struct {
	Options

	device      nbdDevice
	blockBytes  int     // the logical block size; 0 means 512
	export      string  // the export name that the server resolved At to
	pin         string  // the state that a server has resolved: a backup's pin (see backup.go), or with At its record number
	foreignID   *string // the device's backend identifier if Run did not choose it, else nil
	local       *Local  // set for a Local, which then makes the connections, all with one token
	kernel      *nbdKernel
	tenure      *client.Tenure // this client's use of the volume over all its connections; nil until begin, and for a Local
	savedTenure string         // the tenure as stored at the end of the backend identifier; see tenure.go
	admitted    bool           // a server has accepted this process at least once
	ours        bool           // the device was attached by this process or its predecessor
	next        int            // index of the server to try first, modulo the number of servers
	known       client.ServerList
	// The kernel's current connections. These fields are zero if an earlier process made them.
	sockets   sockets
	spare     sockets // the sockets that the kernel has not taken yet
	server    client.Addr
	connected time.Time
	leaving   bool // abandonSilentServer has shut the sockets down

	pendingConn pendingConn
	lookout     client.Lookout
	backlog     backlog
	// resendOnly means that this process has set the kernel's timer to resend soon, and never to close the
	// connection (silence.go). Invariant: it implies sockets != nil.
	resendOnly      bool
	resendOnlyRetry time.Time // when to retry switchToResendOnly
	hungUpChecks    int       // consecutive checks that found the socket closed without a kernel event
	size            int64     // minimum size of the volume, in bytes
	namedByHost     bool      // Client is the default, the host's name
	mayHaveNamesake bool      // the device is new, and another host of this name must not lose the volume to it
	warned          bool      // the warning about a small send buffer was logged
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
	defer a.closeSockets()
	if err := a.start(ctx); err != nil {
		if errors.Is(err, client.ErrLost) {
			return a.exitLost(err)
		}
		if ctx.Err() == nil {
			return err
		}
		if a.checkOwned() != nil {
			return nil // stopped before anything was attached
		}
	}
	if a.Ready != nil {
		a.Ready()
	} else { // mounts that are ordered after the unit wait for this notification; an error only means that systemd is not listening
		_, _ = systemd.SdNotify(false, systemd.SdNotifyReady)
	}
	switch err := a.watch(ctx, dead, a.followSize(ctx)); {
	case errors.Is(err, errDetached):
		return a.exitDetached()
	case errors.Is(err, client.ErrLost):
		return a.exitLost(err)
	case ctx.Err() != nil:
		return a.leave()
	default:
		return err
	}
}

// start attaches the device, or adopts it from an earlier process. If another process holds the unattached device open,
// start retries until that process closes it: for busyWait, or indefinitely with Options.Wait.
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
			size := cmp.Or(a.device.size(), conn.info.Size) // sysfs may not be updated yet
			a.logf("%s is %s%s, %s, client %s", a.device.path, a.source(), where, units.Bytes(size), a.Client)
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
			if !clock.Sleep(ctx, busyPoll) {
				return ctx.Err()
			}
		}
	}
}

// begin makes the device's first connection to a server, and passes it to the kernel. It adopts the device if an
// earlier process has attached it for the same volume and client.
func (a *attachment) begin(ctx context.Context) (*nbdConn, error) {
	backendID := a.adoptBackend()
	again := backendID == a.backend() && a.kernel.has(a.device.index, backendID)
	if again {
		a.size = a.device.size()
		a.inherit()
	} else if err := a.checkFree(); err != nil {
		return nil, a.kernelFailure(err)
	} else if err := a.checkOnlyWriter(ctx, BackendIDs(), nbdDevice.attached); err != nil {
		return nil, err
	} else {
		a.setTenure(client.NewTenure(a.Takeover))
		a.mayHaveNamesake = a.namedByHost && !a.Takeover && !a.ReadOnly && !a.showsFixedState()
	}
	conn, err := a.dialAny(ctx, !again && !a.Wait)
	if err != nil {
		return nil, err
	}
	if again {
		err = a.adopt(conn)
	} else {
		a.saveTenure()
		err = a.connect(conn)
	}
	if err != nil {
		conn.sockets.close()
		return nil, a.kernelFailure(err)
	}
	return conn, nil
}

// checkFree returns the error with which the kernel would refuse to attach the device. It runs before any server is
// contacted, because opening the volume may displace another writer, even without Takeover, and that cannot be undone.
func (a *attachment) checkFree() error {
	if a.device.attached() {
		return unix.EBUSY
	}
	if a.ReadOnly || a.showsFixedState() {
		return nil
	}
	if _, lasting := a.device.users(); lasting {
		return unix.EBUSY
	}
	return a.kernel.checkPermission(a.device.index)
}

// exitDetached returns the result of run after another program detached the device. The detach is assumed to
// be deliberate, so it is an error only if the device was reattached or still has users, whose requests now
// fail.
func (a *attachment) exitDetached() error {
	backendID, identified := a.device.backend()
	names, lasting := a.device.users()
	for began := time.Now(); len(names) > 0 && !lasting && time.Since(began) < detachWait; {
		time.Sleep(detachAgain)
		names, lasting = a.device.users()
	}
	switch {
	case identified && backendID != a.backend():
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
	a.waitReason = why
	a.waitLogged = time.Now()
	a.logf("%s waits: %s", a.device.path, why)
}

// logf prints a line and publishes it for `systemctl status`.
func (a *attachment) logf(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	fmt.Fprintln(a.Out, line)
	_, _ = systemd.SdNotify(false, "STATUS="+strings.ReplaceAll(line, "\n", "; "))
}

// backend returns the backend identifier, a string that the kernel stores with the device. The kernel rejects changes
// to the device that carry another identifier.
func (a *attachment) backend() string {
	if a.foreignID != nil {
		return *a.foreignID
	}
	backendID := "blockrepl"
	if a.several() {
		backendID = backendSeveral + strconv.Itoa(a.Connections)
	}
	backendID += ":" + a.source() + ":" + a.Client
	if a.Writable { // include the process id, because the overlay ends with this process and a later one must not adopt the device
		backendID += ":" + strconv.Itoa(os.Getpid())
	}
	if a.savedTenure != "" {
		backendID += tenureSeparator + a.savedTenure
	}
	return backendID
}

// source names the attached volume and, if any, its snapshot or time.
func (a *attachment) source() string {
	switch {
	case a.Backup && a.At != "":
		return a.Volume + "?backup&at=" + a.At
	case a.Backup:
		return a.Volume + "?backup"
	case a.At != "":
		return a.Volume + "?at=" + a.At
	}
	return a.Volume
}

func (a *attachment) kernelFailure(err error) error {
	f := &term.Failure{Code: term.ExitError, Err: fmt.Errorf("attach %s: %w", a.device.path, err)}
	switch backendID, _ := a.device.backend(); {
	case errors.Is(err, unix.EPERM):
		f.Next = "run as root"
	case !errors.Is(err, unix.EBUSY):
	case backendID == a.backend() || !a.device.attached():
		names, _ := a.device.users()
		f.Err = fmt.Errorf("attach %s: the device was detached, but is still in use (%s): %w", a.device.path, usersText(names), err)
		f.Next = "end that use (umount), or " + freeDeviceHint()
	default:
		f.Err = fmt.Errorf("attach %s: another program has it attached: %w", a.device.path, err)
		f.Next = freeDeviceHint()
	}
	return f
}
