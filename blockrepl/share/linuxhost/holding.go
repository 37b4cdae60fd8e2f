package linuxhost

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// entrance is the way by which clients reach an export: a floating address, or a relay.
type entrance interface {
	Renew(lease time.Duration, earlier []gateway.Connection) error
	Silence() error
	Connections() ([]gateway.Connection, error)
	// DestroyConnections is called after Silence, and before the device is disconnected.
	DestroyConnections() error
	// Close is called after the export is gone.
	Close() error
}

// growWait is how long the device waits for the servers to offer the size that the share has.
const growWait = 3 * time.Second

var errNotExported = errors.New("the volume is not exported")

// holding implements gateway.Holding.
type holding struct {
	host      *Host
	serial    string
	backendID string
	kind      export.Kind // nil only if inherited
	dir       string
	log       *slog.Logger
	inherited bool         // an earlier process has made it, so it can only be released
	device    *attach.Held // nil if inherited
	lost      chan struct{}
	address   netip.Addr // not valid for a share with a port
	noteErr   error      // if inherited: why the note could not be read
	obstacle  error      // if inherited: why it is still there; the host's mutex guards it

	// turn has a token while a step runs that may wait for the device. That step owns the fields below.
	turn      chan struct{}
	note      note
	sizeBytes int64 // that the layer and the export know
	released  bool

	mu       sync.Mutex // never held while waiting for the device
	export   export.Export
	entrance entrance
	closed   bool // no client may come in any more
}

func (h *Host) newHolding(serial string, n note) *holding {
	return &holding{
		host: h, serial: serial, kind: h.options.Kinds[n.Kind], backendID: n.BackendID, dir: filepath.Join(h.options.RunDir, serial), note: n,
		log: notice.About(h.options.Log, serial).With("share", n.Volume), lost: make(chan struct{}), turn: make(chan struct{}, 1),
	}
}

// excludes reports whether the host cannot have a share with this serial and address beside the holding.
func (h *holding) excludes(serial string, ip netip.Addr) bool {
	return serial == h.serial || ip.IsValid() && ip == h.address
}

func (h *holding) exportDir() string { return filepath.Join(h.dir, "export") }
func (h *holding) layerDir() string  { return filepath.Join(h.dir, "layer") }

func (h *holding) Tenure() string        { return h.device.Tenure }
func (h *holding) Lost() <-chan struct{} { return h.lost }

// runDeviceWatch shuts the clients out as soon as the device has no future, and then ends. That is urgent if another
// program has disconnected the device, because its requests then fail.
func (h *holding) runDeviceWatch() {
	<-h.device.Ended()
	if errors.Is(h.device.Err(), context.Canceled) { // by Release
		return
	}
	if err := h.shut(); err != nil {
		h.log.Error("share is not silenced", "err", err)
	}
	if errors.Is(h.device.Err(), client.ErrLost) {
		close(h.lost)
	}
}

// inTurn runs a step after all earlier ones. It returns when ctx ends, even if the step still hangs in the kernel. Such a
// step ends when Release disconnects the device.
func (h *holding) inTurn(ctx context.Context, step func() error) error {
	select {
	case h.turn <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("an earlier step has not ended: %w", context.Cause(ctx))
	}
	result := make(chan error, 1)
	go func() {
		defer func() { <-h.turn }()
		result <- step()
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (h *holding) Export(ctx context.Context, share gateway.Share, state gateway.State) error {
	return h.inTurn(ctx, func() error {
		if h.note.Exported || h.released {
			return fmt.Errorf("export %s: release it and take it again first", share.Volume)
		}
		request, err := h.prepare(ctx, share, state)
		if err != nil {
			return err
		}
		if err := h.amendNote(func(n *note) { n.Exported = true }); err != nil {
			return err
		}
		running, err := h.kind.Start(ctx, request)
		if err != nil {
			return err
		}
		way, err := h.makeEntrance(share, running)
		h.mu.Lock()
		defer h.mu.Unlock()
		h.export = running
		h.entrance = way
		return err
	})
}

// prepare returns the request for the kind, and opens the layer if there is one.
func (h *holding) prepare(ctx context.Context, share gateway.Share, state gateway.State) (request export.Request, err error) {
	request = export.Request{Share: share, Device: h.device.Device, State: state, IsAllZeroes: h.device.IsAllZeroes}
	if err := h.growDevice(ctx, share.SizeBytes); err != nil { // a resize that is stuck must not keep the clients waiting
		h.log.Warn("share is exported with its earlier size", "err", err)
	}
	h.sizeBytes = min(share.SizeBytes, attach.DeviceSize(h.device.Device))
	request.Share.SizeBytes = h.sizeBytes
	if layer := h.host.options.Layer; layer != nil {
		if err := errors.Join(os.MkdirAll(h.layerDir(), 0o700), h.amendNote(func(n *note) { n.Layered = true })); err != nil {
			return request, err
		}
		request.Dir = h.layerDir()
		if request, err = layer.Open(ctx, request); err != nil {
			return request, err
		}
	}
	request.Dir = h.exportDir()
	return request, os.MkdirAll(request.Dir, 0o700)
}

func (h *holding) makeEntrance(share gateway.Share, running export.Export) (entrance, error) {
	listener := running.Listener()
	if !share.Address.IsValid() {
		r, err := startRelay(netip.AddrPortFrom(netip.Addr{}, uint16(share.Port)), listener, guestsOf(share), relaySilenceMax, h.log)
		if err != nil {
			return nil, err
		}
		return r, nil
	}
	network, err := h.host.networks.Find(share.Address)
	if err != nil {
		return nil, err
	}
	place := address.Place{Address: share.Address, Port: listener.Address.Port(), Link: network.Link}
	if err := h.amendNote(func(n *note) { n.Place = &place }); err != nil {
		return nil, err
	}
	if err := address.SaveSetting(h.host.options.RunDir, place); err != nil {
		return nil, err
	}
	floating := address.New(place, h.host.networks, h.log)
	if late, ok := running.(export.LateListener); ok {
		floating.Appeared = late.Listen
	}
	return floating, nil
}

func (h *holding) Update(ctx context.Context, share gateway.Share) error {
	if err := validate(share); err != nil {
		return err
	}
	running := h.currentExport()
	if running == nil {
		return errNotExported
	}
	if r, ok := h.currentEntrance().(*relay); ok { // first, because the rest may wait for the volume
		r.setGuests(guestsOf(share))
	}
	return h.inTurn(ctx, func() error {
		if h.released {
			return errNotExported
		}
		// A client that has lost its access must go even if the device cannot grow.
		err := h.grow(ctx, share)
		share.SizeBytes = h.sizeBytes
		return errors.Join(err, running.Update(ctx, share))
	})
}

func (h *holding) grow(ctx context.Context, share gateway.Share) error {
	if share.SizeBytes <= h.sizeBytes {
		return nil
	}
	if err := h.growDevice(ctx, share.SizeBytes); err != nil {
		return err
	}
	if h.note.Layered {
		if err := h.host.options.Layer.Resize(ctx, share, h.layerDir()); err != nil {
			return err
		}
	}
	h.sizeBytes = share.SizeBytes
	return nil
}

func (h *holding) growDevice(ctx context.Context, sizeBytes int64) error {
	ctx, cancel := context.WithTimeout(ctx, growWait)
	defer cancel()
	return h.device.Grow(ctx, sizeBytes)
}

func (h *holding) Check() error {
	if err := h.device.Err(); err != nil {
		return err
	}
	if running := h.currentExport(); running != nil {
		return running.Check()
	}
	return nil
}

func (h *holding) Renew(lease time.Duration, earlier []gateway.Connection) error {
	h.mu.Lock() // held throughout, so that no lease begins after shut
	defer h.mu.Unlock()
	switch {
	case h.closed:
		return errors.Join(errors.New("the share is being withdrawn from this host"), h.device.Err())
	case h.entrance == nil:
		return errNotExported
	}
	if err := h.entrance.Renew(lease, earlier); err != nil {
		return err
	}
	if watcher, ok := h.export.(export.LeaseWatcher); ok {
		watcher.Renewed(lease)
	}
	return nil
}

func (h *holding) Silence() error {
	if way := h.currentEntrance(); way != nil {
		return way.Silence()
	}
	return nil
}

func (h *holding) SetCutOff(cutOff bool) {
	if floating, ok := h.currentEntrance().(*address.Floating); ok {
		floating.SetCutOff(cutOff)
	}
}

// shut ends the lease for good.
func (h *holding) shut() error {
	h.mu.Lock()
	h.closed = true
	h.mu.Unlock()
	return h.Silence()
}

func (h *holding) Connections() ([]gateway.Connection, error) {
	if way := h.currentEntrance(); way != nil {
		return way.Connections()
	}
	return nil, nil
}

func (h *holding) Expiries() []election.Expiry {
	if watcher, ok := h.currentExport().(export.LeaseWatcher); ok {
		return watcher.Expiries()
	}
	return nil
}

func (h *holding) Space() *client.ShareSpace {
	if files, ok := h.currentExport().(export.FileServer); ok {
		return files.Space()
	}
	return nil
}

func (h *holding) currentExport() export.Export {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.export
}

func (h *holding) currentEntrance() entrance {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.entrance
}
