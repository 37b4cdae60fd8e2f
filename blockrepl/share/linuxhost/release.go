package linuxhost

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

// A share is withdrawn in this order:
//
//  1. If the move is planned, running requests get their answers.
//  2. The address goes, and then the connections. So no client sees the errors of step 3.
//  3. If the volume is lost, the device is disconnected, because step 4 waits for its requests.
//  4. The export goes, and then the layer.
//  5. The device is disconnected, and the routing rules and the notes go.
//
// A planned withdrawal does step 3 too if step 4 takes too long. For the volume that is like a power cut of the gateway,
// which the three protocols are made to survive.

const (
	flushWait   = 5 * time.Second  // for step 4 of a planned withdrawal, before the device is disconnected
	releaseWait = 30 * time.Second // for one call of Release. A step that hangs goes on, and the next call waits for it
)

func (h *holding) Release(ctx context.Context, lost bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, releaseWait, fmt.Errorf("the kernel has not let go after %s", releaseWait))
	defer cancel()
	if drainer, ok := h.currentExport().(export.Drainer); ok && !lost && !h.isClosed() {
		drainer.Drain(ctx)
	}
	if err := h.shut(); err != nil {
		return err // the device must keep waiting while clients may reach it
	}
	h.endConnections()
	if lost {
		if err := h.disconnect(); err != nil {
			return err
		}
	}
	impatient := time.AfterFunc(flushWait, func() {
		if err := h.disconnect(); err != nil {
			h.log.Error("device is not disconnected", "err", err)
		}
	})
	defer impatient.Stop()
	err := h.inTurn(ctx, func() error { return h.withdraw(ctx) })
	if err != nil {
		return errors.Join(fmt.Errorf("withdraw the share: %w", err), h.disconnect())
	}
	return nil
}

func (h *holding) isClosed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.closed
}

// endConnections ends the clients' connections by every means that there is. It only logs errors, because the address is
// gone, and a share that cannot be withdrawn would be worse.
func (h *holding) endConnections() {
	if h.host.holding(h.serial) != h { // Release has succeeded before, and the connections are a later holding's
		return
	}
	var err error
	if closer, ok := h.kind.(export.ConnectionCloser); ok {
		err = closer.CloseConnections(h.serial, h.exportDir())
	}
	if way := h.currentEntrance(); way != nil {
		err = errors.Join(err, way.DestroyConnections())
	}
	if err != nil {
		h.log.Warn("clients' connections are not closed", "err", err)
	}
}

// disconnect makes the device's requests fail. It may be repeated.
func (h *holding) disconnect() error {
	if h.device != nil {
		h.device.Stop()
	}
	return attach.Cut(h.backendID)
}

// withdraw does steps 4 and 5. Each of them may be repeated.
func (h *holding) withdraw(ctx context.Context) error {
	if h.released {
		return nil
	}
	if h.note.Exported {
		if h.kind == nil {
			return fmt.Errorf("this gateway does not know shares of the kind %q", h.note.Kind)
		}
		if err := h.kind.Withdraw(ctx, h.serial, h.exportDir()); err != nil {
			return err
		}
	}
	if h.note.Layered {
		if h.host.options.Layer == nil {
			return errors.New("another program has put a layer on the device, and only that program can remove it")
		}
		if err := h.host.options.Layer.Close(ctx, h.serial, h.layerDir()); err != nil {
			return err
		}
	}
	if err := h.disconnect(); err != nil {
		return err
	}
	if way := h.currentEntrance(); way != nil {
		if err := way.Close(); err != nil {
			return err
		}
	}
	if err := h.removeNotes(); err != nil {
		return err
	}
	h.released = true
	h.mu.Lock()
	h.export = nil
	h.entrance = nil
	h.mu.Unlock()
	h.host.unregister(h)
	return nil
}
