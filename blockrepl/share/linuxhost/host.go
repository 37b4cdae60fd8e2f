// Package linuxhost is the Linux host of a gateway. It attaches the volumes of shares, has the kernel's servers export
// them, and lets clients in for the time of a lease. Package gateway decides when.
//
// Before each step that would outlive this process, the host writes a note into its run directory. CleanUp undoes what
// such notes describe, and nothing else.
//
//	host.go      options, checks and probes; taking a volume
//	holding.go   exporting a volume that was taken, and its lease
//	release.go   withdrawing a share
//	leftovers.go what an earlier process has left
//	notes.go     the run directory
//	relay.go     the entrance of a share that has a port in place of an address
//	guests.go    whom that entrance admits
//	local_clients.go whether this host uses a share that it serves
//
// It needs root, the host's network, and Linux 5.14, which is the first to store an identifier with an NBD device.
package linuxhost

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// DefaultRunDir is the run directory of `blockrepl share serve`.
const DefaultRunDir = "/run/blockrepl-shares"

// addressesMaxAge is how long the host may overlook a change of its addresses.
const addressesMaxAge = 250 * time.Millisecond

// Options configures a Host.
type Options struct {
	// RunDir holds the notes, and the mount points of the kinds. It must outlive this process, and should not outlive a
	// reboot. Only one Host at a time can use it.
	RunDir string
	NBD    client.Addr // of the server or door on this host
	Kinds  map[client.ShareKind]export.Kind
	Layer  Layer // may be nil
	Log    *slog.Logger
}

// Layer puts another device, such as one of LUKS, between a volume and its export. It is asked about every share. Each
// share has a directory for the layer's notes, which outlives the process but not a reboot.
type Layer interface {
	// Open returns the request with the Device and the IsAllZeroes that the kind must use, or unchanged for a share that
	// needs no layer. The request's Dir is the layer's directory. After an error, Close removes what Open has made.
	Open(ctx context.Context, request export.Request) (export.Request, error)
	// Resize is called when the volume's device has grown, and before the export is told.
	Resize(ctx context.Context, share gateway.Share, dir string) error
	// Close removes whatever Open has made, also in an earlier process, and however far that Open got. The export is gone
	// by then, and the volume's device may be disconnected.
	Close(ctx context.Context, serial, dir string) error
}

// Host implements gateway.Host.
type Host struct {
	options  Options
	lock     *os.File
	networks *address.Networks
	prober   *address.Prober

	mu       sync.Mutex
	holdings map[string]*holding // by serial, from Open or the start of Take until Release has succeeded
}

var _ gateway.Host = (*Host)(nil)

// Open locks the run directory. The error wraps ErrRunning if another process has done so.
func Open(o Options) (*Host, error) {
	lock, err := lockRunDir(o.RunDir)
	if err != nil {
		return nil, err
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	networks := &address.Networks{MaxAge: addressesMaxAge}
	h := &Host{options: o, lock: lock, networks: networks, prober: &address.Prober{Networks: networks}, holdings: map[string]*holding{}}
	if err := h.findLeftovers(); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return h, nil
}

// Close unlocks the run directory. It withdraws nothing.
func (h *Host) Close() error { return h.lock.Close() }

// Check implements gateway.Host.
func (h *Host) Check(share gateway.Share) error {
	kind, err := h.kindOf(share)
	if err != nil {
		return err
	}
	if err := h.checkLeftovers(share); err != nil {
		return err
	}
	if share.Address.IsValid() {
		if _, err := h.networks.Find(share.Address); err != nil {
			return err
		}
	}
	if err := configfs.LoadModules("nbd"); err != nil {
		return err
	}
	return kind.Check(share)
}

// kindOf returns the kind of a share, or an error if the share is not valid.
func (h *Host) kindOf(share gateway.Share) (export.Kind, error) {
	kind := h.options.Kinds[share.Kind]
	if kind == nil {
		return nil, cmp.Or(sharespec.CheckUnsealed(share.Kind), fmt.Errorf("this gateway does not serve shares of the kind %q", share.Kind))
	}
	return kind, validate(share)
}

// validate repeats the servers' checks of a share, because this process has root's rights and a server has not.
func validate(share gateway.Share) error {
	switch {
	case !client.ValidName(share.Volume):
		return fmt.Errorf("%.80q is not the name of a volume", share.Volume)
	case share.Serial == "": // it names a directory
		return errors.New("the share has no serial")
	}
	return cmp.Or(sharespec.Check(&share.ShareSpec), sharespec.CheckIdentity(share.Kind, share.Serial, share.Target))
}

// Probe implements gateway.Host.
func (h *Host) Probe(ctx context.Context, share gateway.Share, addresses []netip.Addr) (gateway.Reach, error) {
	if !share.Address.IsValid() {
		return gateway.Reach{Carrier: true}, nil
	}
	return h.prober.Probe(ctx, share.Address, h.floating(share.Serial), addresses)
}

// protocolPorts are the TCP ports at which shares with an address listen.
var protocolPorts = map[client.ShareKind]uint16{client.ShareNFS: 2049, client.ShareISCSI: 3260, client.ShareNVMe: 4420}

// FindStranger implements gateway.Host.
func (h *Host) FindStranger(ctx context.Context, share gateway.Share) (string, error) {
	stranger, err := h.networks.FindStranger(ctx, share.Address, protocolPorts[share.Kind], h.floating(share.Serial))
	return stranger.String(), err
}

// floating returns the address of a share that this host has exported, or nil.
func (h *Host) floating(serial string) (floating *address.Floating) {
	if held := h.holding(serial); held != nil {
		floating, _ = held.currentEntrance().(*address.Floating)
	}
	return floating
}

// Take implements gateway.Host.
func (h *Host) Take(ctx context.Context, share gateway.Share, clientName string) (gateway.Holding, error) {
	if _, err := h.kindOf(share); err != nil {
		return nil, err
	}
	if share.Address.IsValid() {
		if err := address.CheckNoRouter(share.Address.Addr()); err != nil { // too slow for Check if there are many routes
			return nil, err
		}
	}
	held := h.newHolding(share.Serial, note{Version: noteVersion, Volume: share.Volume, Kind: share.Kind, BackendID: "blockrepl-share:" + rand.Text()})
	held.address = share.Address.Addr()
	if !h.register(held) {
		return nil, fmt.Errorf("take %s: this host has not yet released a share with the same serial or address", share.Volume)
	}
	if err := held.attach(ctx, share, clientName); err != nil {
		h.unregister(held)
		return nil, errors.Join(fmt.Errorf("take %s: %w", share.Volume, err), removeTree(held.dir))
	}
	return held, nil
}

func (h *holding) attach(ctx context.Context, share gateway.Share, clientName string) (err error) {
	if err := h.amendNote(func(*note) {}); err != nil {
		return err
	}
	o := attach.HoldOptions{Volume: share.Volume, ID: share.VolumeID, Server: h.host.options.NBD, Client: clientName, BackendID: h.backendID, Out: logLines{h.log}}
	// nvmet has no setting for the block size. LIO has one, but would then offer a last block that is only partly there.
	if share.Kind == client.ShareNVMe || share.BlockSize != 0 && share.SizeBytes%int64(share.BlockSize) != 0 {
		o.BlockBytes = share.BlockSize
	}
	if h.device, err = attach.Hold(ctx, o); err != nil {
		return err
	}
	go h.runDeviceWatch()
	return nil
}

func (h *Host) holding(serial string) *holding {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.holdings[serial]
}

// register reports false if another holding is in the way.
func (h *Host) register(held *holding) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, other := range h.holdings {
		if other.excludes(held.serial, held.address) {
			return false
		}
	}
	h.holdings[held.serial] = held
	return true
}

func (h *Host) unregister(held *holding) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.holdings, held.serial)
	if err := h.restoreSettingsLocked(); err != nil {
		held.log.Warn("host's setting is not restored", "err", err)
	}
}

// restoreSettingsLocked undoes what all shares need in common, once the last share has gone.
func (h *Host) restoreSettingsLocked() error {
	if len(h.holdings) > 0 {
		return nil
	}
	return address.RestoreSettings(h.options.RunDir)
}

// logLines logs the lines of package attach.
type logLines struct{ log *slog.Logger }

func (l logLines) Write(line []byte) (int, error) {
	l.log.Info("device changed", "state", strings.TrimSpace(string(line)))
	return len(line), nil
}
