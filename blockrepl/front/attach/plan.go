package attach

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"golang.org/x/sys/unix"
)

// Comes from: attach and detach with --dry-run. Does: looks at the device and asks the servers, without opening the
// device or the volume. Goes to: one line of output.

// Plan makes the checks of Run that need no connection to the volume, and prints what Run would do.
func Plan(ctx context.Context, o Options) error {
	a := &attachment{Options: o}
	if err := a.check(); err != nil {
		return err
	}
	defer a.known.Close()
	var refusals []error
	for _, server := range a.Servers {
		info, err := a.ask(ctx, server)
		if err != nil {
			refusals = append(refusals, fmt.Errorf("attach: %s: %w", server, err))
			continue
		}
		if err := a.checkDevice(); err != nil {
			return err
		}
		_, err = fmt.Fprintf(o.Out, "%s would be %s at %s, %s, client %s\n", a.device.path, a.source(), server, units.Bytes(info.Size), a.Client)
		return err
	}
	return errors.Join(refusals...)
}

// checkDevice returns an error if the kernel has no driver, or the device belongs to another attachment.
func (a *attachment) checkDevice() error {
	kernel, err := openNBDKernel()
	if err != nil {
		return err
	}
	defer kernel.close()
	a.kernel = kernel
	if backendID := a.adoptBackend(); a.device.attached() && backendID != a.backend() {
		return a.kernelFailure(unix.EBUSY)
	}
	return nil
}

// PlanDetach prints what Detach would do, or returns its refusal. It sees only the users that this process may see.
func PlanDetach(name string, out io.Writer) error {
	device, err := parseDevice(name)
	if err != nil {
		return term.Usagef("detach: %w", err)
	}
	outcome := "would be detached"
	if !device.attached() {
		outcome = "is not attached"
	} else if users, _ := device.users(); len(users) > 0 {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("detach: %s %w, and would stay attached", device.path, &inUseError{users}), Next: "end that use first, as by umount"}
	}
	_, err = fmt.Fprintln(out, device.path, outcome)
	return err
}
