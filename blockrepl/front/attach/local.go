package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"golang.org/x/sys/unix"
)

// Comes from: a program that manages many devices and may restart, such as the CSI driver. Does: connects a device to
// the server on this host, and reconnects it after that server's restarts. Goes to: keep.go.
//
// Unlike Run, a Local never raises its fencing token, so the device cannot take a volume back after client.Fence. One
// token is enough because all connections lead to one server, which drops the requests of a closed connection.

const (
	localResend = time.Second    // a Local's value of Options.Timeout
	localGiveUp = 24 * time.Hour // a Local's value of Options.GiveUp
	localRetry  = time.Second    // the longest pause between attempts to reconnect
)

// Local is an NBD device whose connection leads to the server on this host. After a restart, a program needs only the
// device's backend identifier to take it over again. Local is not safe for concurrent use.
type Local struct {
	Device    string // "/dev/nbd0"
	BackendID string // stored with the device; see BackendIDs
	Server    client.Addr
	Export    client.ExportName
	// Locate is called after a failed attempt to connect. It returns the volume's current name, or an error
	// that wraps client.ErrNoVolume if the volume is gone for good.
	Locate func(context.Context) (string, error)
	Log    *slog.Logger

	fresh *attachment // the attachment that Connect made, until Keep takes it over
}

// BackendIDs returns the backend identifiers of the attached devices by path.
func BackendIDs() map[string]string {
	backendIDs := map[string]string{}
	files, _ := filepath.Glob("/sys/block/nbd*/backend") // the pattern is valid
	for _, file := range files {
		if d, err := parseDevice(filepath.Base(filepath.Dir(file))); err == nil {
			if backendID, ok := d.backend(); ok {
				backendIDs[d.path] = backendID
			}
		}
	}
	return backendIDs
}

// Connect attaches a device. It first waits, until ctx ends, for the server to offer the volume. It then calls choose
// for the path of a free device, and stores that path in l.Device. It calls choose again if another program takes the
// device first. The error is a client.OldTokenError if the token has been fenced. Call Keep next.
func (l *Local) Connect(ctx context.Context, choose func() (string, error)) error {
	k, err := openNBDKernel()
	if err != nil {
		return err
	}
	defer k.close()
	return l.connect(ctx, k, func() (d nbdDevice, err error) {
		if l.Device, err = choose(); err != nil {
			return d, err
		}
		return parseDevice(l.Device)
	})
}

func (l *Local) connect(ctx context.Context, k *nbdKernel, choose func() (nbdDevice, error)) error {
	conn, err := l.dial(ctx)
	if err != nil {
		return err
	}
	for {
		d, err := choose()
		if err == nil {
			a := l.attachment(d, k)
			if err = a.connect(conn); err == nil {
				l.fresh = a
				return nil
			} else if errors.Is(err, unix.EBUSY) {
				continue
			}
			err = fmt.Errorf("attach %s: %w", d.path, err)
		}
		conn.sockets.close()
		return err
	}
}

// Keep reconnects the device whenever its connection dies, until ctx ends or the device is detached. If the token
// was fenced or the volume is gone, it disconnects the device even under a mount, so that requests fail instead
// of waiting, and returns ErrLost.
func (l *Local) Keep(ctx context.Context) error {
	d, k, err := l.open()
	if err != nil {
		return err
	}
	defer k.close()
	return l.keep(ctx, d, k)
}

func (l *Local) keep(ctx context.Context, d nbdDevice, k *nbdKernel) error {
	a := cmp.Or(l.fresh, l.attachment(d, k))
	a.kernel = k
	l.fresh = nil
	defer a.closeSockets()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dead, err := k.deadLinks(ctx, d.index) // a connection that died before this subscription is found by watch's periodic check
	if err == nil {
		err = a.checkOwned()
	}
	if err == nil && a.sockets == nil {
		err = l.adopt(ctx, a)
	}
	if err == nil {
		err = a.watch(ctx, dead, nil)
	}
	switch {
	case isFinalError(err):
		return errors.Join(fmt.Errorf("%w: %w", ErrLost, err), k.cut(d, l.BackendID))
	case errors.Is(err, errDetached):
		return nil
	}
	return err
}

func (l *Local) adopt(ctx context.Context, a *attachment) error {
	conn, err := l.dial(ctx)
	if err != nil {
		return err
	}
	if err := a.adopt(conn); err != nil {
		conn.sockets.close()
		return cmp.Or(a.checkOwned(), fmt.Errorf("reconnect %s: %w", l.Device, err))
	}
	l.Log.Info("device adopted", "device", l.Device, "volume", l.Export.Volume)
	return nil
}

func (l *Local) attachment(d nbdDevice, k *nbdKernel) *attachment {
	return &attachment{device: d, kernel: k, local: l, foreignID: &l.BackendID,
		Options: Options{Volume: l.Export.Volume, Timeout: localResend, GiveUp: localGiveUp, Out: logLines{l}}}
}

// logLines logs the lines that Run would print.
type logLines struct{ *Local }

func (l logLines) Write(line []byte) (int, error) {
	l.Log.Info("device changed", "volume", l.Export.Volume, "state", strings.TrimSpace(string(line)))
	return len(line), nil
}

// ErrLost means that a device can never be reconnected.
var ErrLost = errors.New("the device has lost its volume, and cannot be reconnected")

// Grow resizes the device to the volume's current size, and returns that size in bytes.
func (l Local) Grow(ctx context.Context) (int64, error) {
	d, k, err := l.open()
	if err != nil {
		return 0, err
	}
	defer k.close()
	l.Export.ReadOnly = true
	l.Export.Token = 0
	conn, err := l.dial(ctx) // open the export, because a mere query may report the size from before a resize
	if err != nil {
		return 0, err
	}
	conn.sockets.close()
	if size := d.size(); size >= conn.info.Size {
		return size, nil
	}
	if d.readOne() != nil || !d.progressing() { // nbdKernel.resize is safe only while requests complete
		return 0, fmt.Errorf("grow %s: its requests do not complete", l.Device)
	}
	if err := k.resize(d.index, l.BackendID, conn.info.Size); err != nil {
		return 0, fmt.Errorf("grow %s: %w", l.Device, err)
	}
	return conn.info.Size, d.readOne() // the read makes the kernel scan the partitions now; see followSize
}

func (l *Local) open() (nbdDevice, *nbdKernel, error) {
	d, err := parseDevice(l.Device)
	if err != nil {
		return d, nil, err
	}
	k, err := openNBDKernel()
	return d, k, err
}

// dial retries until the server offers the volume, the error is final, or ctx ends.
func (l *Local) dial(ctx context.Context) (*nbdConn, error) {
	var logged time.Time
	for wait := retryMin; ; wait = backoff.Between(retryMin, localRetry).Next(wait) {
		conn, err := l.dialOnce(ctx)
		if err == nil || isFinalError(err) {
			return conn, err
		}
		name, gone := l.Locate(ctx)
		if isFinalError(gone) {
			return nil, gone
		}
		l.Export.Volume = cmp.Or(name, l.Export.Volume)
		if time.Since(logged) >= waitLogEvery {
			logged = time.Now()
			l.Log.Warn("waiting for the server", "device", l.Device, "volume", l.Export.Volume, "err", err)
		}
		if !clock.Sleep(ctx, wait) {
			return nil, fmt.Errorf("open %s at %s: %w (%w)", l.Export.Volume, l.Server, err, ctx.Err())
		}
	}
}

func (l *Local) dialOnce(ctx context.Context) (*nbdConn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialWait)
	defer cancel()
	conn, err := dialNBD(ctx, l.Server, "", l.Export.String(), silenceMax)
	if err == nil && conn.info.ReadOnly() && !l.Export.ReadOnly {
		return nil, errors.Join(errors.New("another client holds the volume"), conn.sockets[0].Close())
	}
	return conn, err
}

// isFinalError reports whether err rules out a retry, because the token was fenced or the volume is gone.
func isFinalError(err error) bool {
	_, fenced := errors.AsType[*client.OldTokenError](err)
	return fenced || errors.Is(err, client.ErrNoVolume)
}
