package attach

import (
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A tenure is one writer's use of a volume over all its connections. A device's waiting writes outlive this process, so
// its tenure must too. Otherwise a restart of the command, perhaps with --takeover, would resend those writes to a
// volume that the device has lost. The tenure is stored at the end of the backend identifier, which the kernel keeps
// for exactly as long as those writes.

// tenureSeparator precedes the tenure in a backend identifier. No client's name contains it.
const tenureSeparator = "\t"

// adoptBackend returns the device's backend identifier. It also takes over the tenure and the number of connections
// that an earlier process has stored in the identifier.
func (a *attachment) adoptBackend() string {
	backendID, _ := a.device.backend()
	_, a.savedTenure, _ = strings.Cut(backendID, tenureSeparator)
	a.adoptConnections(backendID)
	return backendID
}

func (a *attachment) setTenure(t *client.Tenure) {
	t.Warn = func(text string) { fmt.Fprintln(a.Out, text) }
	a.tenure = t
}

// inherit restores the tenure of an adopted device, or the pinned state of its backup, from the text that saveTenure
// put into the backend identifier.
func (a *attachment) inherit() {
	if a.Backup {
		a.pin = a.savedTenure
		a.setTenure(client.NewTenure(false))
		return
	}
	a.setTenure(client.InheritTenure(a.savedTenure))
}

// saveTenure puts the tenure into the backend identifier of a device that is about to be attached. A backup has no
// tenure, so the name of its pinned state is saved instead. A restarted command then does not show the device a newer
// state.
func (a *attachment) saveTenure() {
	a.savedTenure = a.pin
	if !a.showsFixedState() && !a.ReadOnly {
		a.savedTenure = a.tenure.Save()
	}
}

// exitLost ends the command after the device has lost its volume, and detaches the device if it is unused.
func (a *attachment) exitLost(why error) error {
	f := &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("attach: %s lost %s: %w", a.device.path, a.Volume, why)}
	if err := a.detach(); err != nil {
		f.Err = fmt.Errorf("attach: %s lost %s, and requests to it wait: %w", a.device.path, a.Volume, why)
		f.Next = "restart this host; a file system that continues here would destroy what the volume holds now"
	}
	return f
}

// supersededHint returns the advice for the operator when the servers refuse this client's token as too old, and it
// cannot be raised.
func (a *attachment) supersededHint() string {
	return "end the use of " + a.Volume + " by that client, then attach with another --client and --takeover"
}
