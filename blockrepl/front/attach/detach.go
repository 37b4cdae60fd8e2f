package attach

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"golang.org/x/sys/unix"
)

// Detach detaches the named device unless it is in use, and reports the result to out.
func Detach(name string, out io.Writer) error {
	device, err := parseDevice(name)
	if err != nil {
		return term.Usagef("detach: %w", err)
	}
	a := &attachment{device: device, Options: Options{Out: out}}
	if !device.attached() {
		a.logf("%s is not attached", device.path)
		return nil
	}
	if a.kernel, err = openNBDKernel(); err != nil {
		return err
	}
	defer a.kernel.close()
	return a.detachForeign()
}

// detachForeign detaches a device regardless of which program attached it.
func (a *attachment) detachForeign() error {
	backendID, _ := a.device.backend()
	a.foreignID = &backendID
	if a.checkOwned() != nil {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("detach: %s was attached by another program, and only that program can detach it", a.device.path),
			Next: "end the device's use (umount), then stop that program"}
	}
	err := a.detachUnused()
	if err == nil {
		a.logf("%s is detached", a.device.path)
		return nil
	}
	f := &term.Failure{Code: term.ExitError, Err: fmt.Errorf("detach: %s stays attached: %w", a.device.path, err)}
	if used, ok := errors.AsType[*inUseError](err); ok {
		f.Err = fmt.Errorf("detach: %s %w, and stays attached", a.device.path, used)
		f.Next = "end that use first, as by umount"
	} else if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) {
		f.Next = "run as root"
	}
	return f
}

// Timing of a detach.
const (
	detachWait  = 2 * time.Second // how long to wait for processes to close the device; outlasts brief opens, such as udev's after an unmount
	detachAgain = 100 * time.Millisecond
)

// inUseError lists the users that prevent a detach.
type inUseError struct{ users []string }

// Error implements error.
func (e *inUseError) Error() string { return "is in use (" + usersText(e.users) + ")" }

// detach disconnects the device on exit unless it is in use.
func (a *attachment) detach() error {
	err := a.detachUnused()
	if err == nil {
		a.logf("%s is detached", a.device.path)
		return nil
	}
	if used, ok := errors.AsType[*inUseError](err); ok {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("attach: %s %w and stays attached, but nobody reconnects it if its connection breaks", a.device.path, used),
			Next: "run the same command again; or end that use (umount), then type: " + finding.Run("detach", a.device.path).Text}
	}
	return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("attach: %s stays attached, because nobody can tell whether it is in use: %w", a.device.path, err),
		Next: "when that is over, type: " + finding.Run("detach", a.device.path).Text}
}

// detachUnused disconnects the device, or returns an inUseError. In doubt it leaves the device attached, because
// detaching destroys a mounted file system, while a leftover device costs only one more command.
func (a *attachment) detachUnused() error {
	for began := time.Now(); ; {
		names, lasting := a.device.users()
		if !lasting {
			if gone, err := a.release(); gone {
				return nil
			} else if err != nil {
				return err
			}
		}
		if lasting || time.Since(began) > detachWait {
			return &inUseError{names}
		}
		time.Sleep(detachAgain)
	}
}

// release disconnects the device if no process has it open. Only the kernel can check and disconnect
// atomically, so release opens the device, sets disconnect-on-close, and closes it.
func (a *attachment) release() (gone bool, err error) {
	type result struct {
		file *os.File
		err  error
	}
	opened := make(chan result, 1)
	go func() {
		f, err := a.device.openChecked()
		opened <- result{f, err}
	}()
	var f *os.File
	select {
	case r := <-opened:
		if f, err = r.file, r.err; err != nil {
			return false, err
		}
	case <-time.After(detachWait):
		return false, fmt.Errorf("%s did not open within %s: no server answers", a.device.path, detachWait)
	}
	err = a.kernel.disconnectOnClose(a.device.index, a.backend(), true)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Is(err, unix.EINVAL) && a.checkOwned() != nil, err // another program detached it first
	}
	if a.checkOwned() != nil {
		return true, nil
	}
	err = a.kernel.disconnectOnClose(a.device.index, a.backend(), false)
	if errors.Is(err, unix.EINVAL) && a.checkOwned() != nil {
		return true, nil // the last user closed it in the meantime
	}
	return false, err
}
