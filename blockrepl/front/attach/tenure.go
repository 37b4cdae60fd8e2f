package attach

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// A tenure is one writer's use of a volume over all its connections. A device's waiting writes outlive this process, so
// its tenure must too. Otherwise a restart of the command, perhaps with --takeover, would resend those writes to a
// volume that the device has lost. The tenure is stored at the end of the backend identifier, which the kernel keeps
// for exactly as long as those writes.

// tenureSeparator precedes the tenure in a backend identifier. No client's name contains it.
const tenureSeparator = "\t"

// idSeparator precedes the volume's UUID, which follows the tenure. client.InheritTenure ignores both.
const idSeparator = " id "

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

// inherit restores the tenure of an adopted device, or the pinned state of its snapshot or backup, from the text that
// saveTenure put into the backend identifier.
func (a *attachment) inherit() {
	pin, id, _ := strings.Cut(a.savedTenure, idSeparator)
	a.ID = cmp.Or(id, a.ID)
	if a.showsFixedState() {
		a.pin = pin
		a.setTenure(client.NewTenure(false))
		return
	}
	a.setTenure(client.InheritTenure(a.savedTenure))
}

// saveTenure puts the tenure into the backend identifier of a device that is about to be attached. A snapshot or backup
// has no tenure, so its pinned state is saved instead. A restarted command then does not show the device a newer state.
// The volume's UUID keeps that command off the next volume of the name.
func (a *attachment) saveTenure() {
	a.savedTenure = a.pin
	if !a.showsFixedState() && !a.ReadOnly {
		a.savedTenure = a.tenure.Save()
	}
	if id := a.volumeID(); id != "" && !a.Backup {
		a.savedTenure += idSeparator + id
	}
}

// checkOnlyWriter refuses to replace another device of this host that writes to the volume under the same client name.
// The servers would take this command for that device's restart. backendIDs is the result of BackendIDs.
func (a *attachment) checkOnlyWriter(ctx context.Context, backendIDs map[string]string, isAttached func(nbdDevice) bool) error {
	if a.Takeover || a.ReadOnly || a.showsFixedState() {
		return nil
	}
	ownID := sync.OnceValue(func() string { return a.lookUpID(ctx) })
	for _, path := range slices.Sorted(maps.Keys(backendIDs)) {
		backendID, saved, _ := strings.Cut(backendIDs[path], tenureSeparator)
		tenure, id, _ := strings.Cut(saved, idSeparator)
		program, rest, _ := strings.Cut(backendID, ":")
		volume, name, _ := strings.Cut(rest, ":")
		isOurs := program == "blockrepl" || strings.HasPrefix(program, backendSeveral)
		writes := tenure != "" && !strings.Contains(volume, "?") // a snapshot's pin stands in the place of the tenure
		if d, _ := parseDevice(path); !writes || !isOurs || name != a.Client || !isAttached(d) {
			continue
		}
		if volume == a.Volume || id != "" && id == ownID() { // the volume may have been renamed
			return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("attach: %s is attached as %s already", a.Volume, path),
				Next: "use that device, or first type `" + finding.Run("detach", path).Text + "`; for a volume of another cluster, add --client NAME"}
		}
	}
	return nil
}

var errNamesake = errors.New("another host with this host's name has the volume attached")

// checkNoNamesake refuses to replace the device of another host that has this host's name, as a clone of one image has. The
// servers would take this command for that host after a reboot. A host that has rebooted still has its address, so its own
// old connection does not count. Any other failure is left to the attempt to connect.
func (a *attachment) checkNoNamesake(ctx context.Context, server client.Addr) error {
	var d client.Directory
	_ = greetNBD(ctx, server, func(_ net.Conn, h *nbdclient.Handshake) error {
		export, err := h.Info(client.ExportName{Volume: a.Volume, Client: a.Client, ID: a.ID, ReadOnly: true, Servers: true}.String())
		return cmp.Or(err, json.Unmarshal([]byte(export.Description), &d))
	})
	if d.Namesake == "" {
		return nil
	}
	return fmt.Errorf("%w, at %s: detach it there, or take it over with --takeover, or attach with --readonly; on a shared volume, give each host its own --client", errNamesake, d.Namesake)
}

// lookUpID returns the UUID of the volume that the command names, or "" if no server tells it. It does not bind the device
// to that volume, because the name may pass on while the command waits for a master.
func (a *attachment) lookUpID(ctx context.Context) string {
	var found client.ServerList
	for _, server := range a.Servers {
		if a.ID != "" || found.ID() != "" {
			break
		}
		asking, cancel := context.WithTimeout(ctx, dialWait)
		// An error is ignored, because the attempt to connect reports it.
		_ = greetNBD(asking, server, func(_ net.Conn, h *nbdclient.Handshake) error { found.Ask(h, a.Volume); return nil })
		cancel()
	}
	return cmp.Or(a.ID, found.ID())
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
