package attach

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"golang.org/x/sys/unix"
)

// Comes from: the gateway of a share, whose clients must never see an error of the device. Does: takes a volume over, and
// keeps a free device connected to it. Goes to: keep.go.
//
// Unlike Run, a Held never detaches its device. Requests wait while no server answers, and also after the volume is lost,
// until Cut is called. No later process adopts the device.

const (
	heldSilence = 4 * time.Second           // a Held's value of Options.Silence
	heldGiveUp  = 10 * 365 * 24 * time.Hour // a Held's value of Options.GiveUp; the driver has no value for never
	growPoll    = 100 * time.Millisecond
)

// HoldOptions configures Hold.
type HoldOptions struct {
	Volume     string
	ID         string // the volume's UUID
	Server     client.Addr
	Client     string
	BackendID  string // stored with the device, so that Cut finds it; it must be unique on this host
	BlockBytes int    // the device's logical block size; 0 means 512
	Out        io.Writer
}

// Held is a device whose volume this process has taken over. It is safe for concurrent use.
type Held struct {
	Device string // "/dev/nbd0"
	Tenure string // from client.Tenure.Save

	attachment *attachment // run owns the fields that change
	larger     chan int64
	stop       context.CancelFunc
	ended      chan struct{}
	err        error // set before ended is closed
}

// Hold takes the volume over, attaches it to a free device, and keeps that device connected until Stop. It asks the server
// once, because the decision to take the volume may be outdated after a wait. ctx bounds only this call.
func Hold(ctx context.Context, o HoldOptions) (*Held, error) {
	a := &attachment{foreignID: &o.BackendID, blockBytes: o.BlockBytes, Options: Options{
		Volume: o.Volume, ID: o.ID, Servers: []client.Addr{o.Server}, Client: o.Client, Takeover: true,
		Silence: heldSilence, GiveUp: heldGiveUp, Out: o.Out,
	}}
	kernel, err := openNBDKernel()
	if err != nil {
		return nil, err
	}
	a.kernel = kernel
	keeping, stop := context.WithCancel(context.Background())
	dead, err := a.takeOver(ctx, keeping)
	if err != nil {
		stop()
		a.known.Close()
		kernel.close()
		return nil, err
	}
	h := &Held{Device: a.device.path, Tenure: a.tenure.Save(), attachment: a, larger: make(chan int64), stop: stop, ended: make(chan struct{})}
	go h.run(keeping, dead)
	return h, nil
}

// takeOver opens the volume, and connects the first device that the kernel grants. It returns the reports of that
// device's dead connections, which last until keeping ends.
func (a *attachment) takeOver(ctx, keeping context.Context) (<-chan struct{}, error) {
	if err := a.kernel.checkPermission(0); err != nil { // before the takeover, which cannot be undone
		return nil, fmt.Errorf("attach %s: %w", a.Volume, err)
	}
	a.setTenure(client.NewTenure(true))
	conn, err := a.dialAny(ctx, true)
	if err != nil {
		return nil, err
	}
	reserved := reservedDevices("/")
	for index := range freeDevicesMax {
		a.device, _ = parseDevice(fmt.Sprint("nbd", index)) // the name is valid
		if a.device.attached() || slices.ContainsFunc(reserved, a.device.isDeviceOrPartition) {
			continue
		}
		dead, err := a.connectWatched(keeping, conn)
		if errors.Is(err, unix.EBUSY) { // another program was faster, or has the device open
			continue
		}
		if err != nil {
			conn.sockets.close()
			return nil, fmt.Errorf("attach %s: %w", a.device.path, err)
		}
		a.ours = true
		return dead, nil
	}
	conn.sockets.close()
	return nil, fmt.Errorf("attach %s: the first %d NBD devices are in use", a.Volume, freeDevicesMax)
}

// connectWatched subscribes to the device's dead connections first, so that none is missed, and then connects it.
func (a *attachment) connectWatched(ctx context.Context, conn *nbdConn) (dead <-chan struct{}, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		if err != nil {
			cancel()
		}
	}()
	if dead, err = a.kernel.deadLinks(ctx, a.device.index); err != nil {
		return nil, err
	}
	return dead, a.connect(conn)
}

// run keeps the device connected until ctx ends, the volume is lost, or the device is detached.
func (h *Held) run(ctx context.Context, dead <-chan struct{}) {
	a := h.attachment
	defer close(h.ended)
	defer a.kernel.close()
	defer a.known.Close()
	defer a.closeSockets()
	defer h.stop()
	h.err = fmt.Errorf("%s: %w", h.Device, a.watch(ctx, dead, h.larger))
}

// Ended is closed when nothing reconnects the device any more.
func (h *Held) Ended() <-chan struct{} { return h.ended }

// Err returns nil until Ended is closed, and then the reason. It wraps client.ErrLost if another client has the volume.
func (h *Held) Err() error {
	select {
	case <-h.ended:
		return h.err
	default:
		return nil
	}
}

// Stop ends the reconnecting, without waiting for Ended. The device stays attached.
func (h *Held) Stop() { h.stop() }

// Grow returns once the device has at least the given size, or ctx has ended. It may outlast ctx while requests hang.
func (h *Held) Grow(ctx context.Context, sizeBytes int64) error {
	a := h.attachment
	for turn := 0; a.device.size() < sizeBytes; turn++ {
		// The read proves that the connection works, which a resize needs.
		if size, larger := a.askSize(ctx, turn); larger && a.device.readOne() == nil {
			select {
			case h.larger <- size:
			case <-time.After(sizeOfferLasts):
			}
		}
		if err := h.Err(); err != nil {
			return err
		}
		if !clock.Sleep(ctx, growPoll) {
			return fmt.Errorf("grow %s to %s: %w", h.Device, units.Bytes(sizeBytes), ctx.Err())
		}
	}
	return nil
}

// Cut disconnects the device that has the backend identifier, even if it is in use, so that its requests fail. It does
// nothing if there is no such device. The device is free again after its last user has closed it.
func Cut(backendID string) error {
	if backendID == "" { // that would match the devices of programs that store no identifier
		return nil
	}
	for path, id := range BackendIDs() {
		if id != backendID {
			continue
		}
		d, k, err := (&Local{Device: path}).open()
		if err != nil {
			return err
		}
		defer k.close()
		return k.cut(d, backendID)
	}
	return nil
}
