package docker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"golang.org/x/sys/unix"
)

// attacher is a goroutine that attaches or adopts a device, and reconnects it. It ends when the device is detached or
// lost, or with the plugin.
type attacher struct {
	device string
	cancel context.CancelFunc
	ready  chan struct{} // closed when the device works
	done   chan struct{} // closed after err is set
	err    error
}

func (p *plugin) keep(device, name string, rec *record) *attacher {
	ctx, cancel := context.WithCancel(p.ctx)
	k := &attacher{device: device, cancel: cancel, ready: make(chan struct{}), done: make(chan struct{})}
	o := attach.Options{
		Device: device, Volume: Prefix + name, ID: rec.UUID, Servers: []client.Addr{p.NBD}, Client: rec.Client,
		Silence: 4 * time.Second, GiveUp: 24 * time.Hour, // as `blockrepl attach`
		Out: logWriter{p.Log}, Ready: func() { close(k.ready) },
	}
	p.tasks.Go(func() {
		defer close(k.done)
		k.err = attach.Run(ctx, o)
		if k.err != nil && ctx.Err() == nil {
			p.Log.Warn("device is not connected", "volume", o.Volume, "err", k.err)
		}
	})
	return k
}

// lost reports whether the attacher ended because the servers refuse its client name. Call it only after done is
// closed.
func (k *attacher) lost() bool { return k.err != nil && term.AsFailure(k.err).Code == term.ExitRefused }

// stopAttacher ends the goroutine that keeps the volume's device connected, if there is one, and waits for it.
func (s *slot) stopAttacher() {
	if s.attacher != nil {
		s.attacher.cancel()
		<-s.attacher.done
	}
	s.attacher = nil
	s.fittedBytes = 0
}

// attachFree attaches the volume to a free device.
func (p *plugin) attachFree(ctx context.Context, s *slot, name string, rec *record) error {
	p.attaching.Lock()
	defer p.attaching.Unlock()
	return retryBriefly(ctx, func() (again bool, err error) {
		device := attach.FreeDevice()
		if device == "" {
			return false, errors.New("all NBD devices are in use")
		}
		s.attacher = p.keep(device, name, rec)
		select {
		case <-s.attacher.ready:
			return false, nil
		case <-s.attacher.done:
			err = s.attacher.err
		case <-ctx.Done():
		}
		s.stopAttacher()
		if err == nil {
			return false, fmt.Errorf("attach %s: %w", device, context.Cause(ctx))
		}
		// Retry if another program has taken the device first, or if the volume refused this client: another host may
		// be connected briefly, only to find out that the volume has an owner.
		return errors.Is(err, unix.EBUSY) || term.AsFailure(err).Code == term.ExitRefused, err
	})
}

// growFileSystem enlarges the mounted file system if the device has grown. It tries each size once.
func (s *slot) growFileSystem(ctx context.Context, device string) error {
	size := attach.DeviceSize(device)
	if size == 0 || size == s.fittedBytes {
		return nil
	}
	s.fittedBytes = size
	return runTool(exec.CommandContext(ctx, "resize2fs", device))
}

// isMounted reports whether dir is a mount point. It causes no I/O there.
func isMounted(dir string) bool {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_DONT_SYNC, 0, &st)
	return err == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

func mountExt4(device, dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := unix.Mount(device, dir, "ext4", 0, "errors=remount-ro"); err != nil {
		return fmt.Errorf("mount %s: %w; the kernel's log has the reason: dmesg", device, err)
	}
	return nil
}

func unmount(dir string) error {
	if !isMounted(dir) {
		return nil
	}
	if err := unix.Unmount(dir, 0); err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

// logWriter logs the lines of package attach.
type logWriter struct{ log *slog.Logger }

func (w logWriter) Write(line []byte) (int, error) {
	w.log.Info("device changed", "state", strings.TrimSpace(string(line)))
	return len(line), nil
}
