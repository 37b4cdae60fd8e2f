package iscsi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

var errWithdrawn = errors.New("the export is being withdrawn")

// runningExport is a share that this process exports.
type runningExport struct {
	log       *slog.Logger
	address   netip.AddrPort
	blockSize int
	store     backstore
	target    target
	share     atomic.Pointer[gateway.Share] // for discoveries

	// ctx ends when the export has failed or is withdrawn. The relay then resets all connections, and accepts no more.
	ctx        context.Context
	stop       context.CancelCauseFunc
	goroutines sync.WaitGroup // those of the relay and the recorder, which end with ctx

	// These are set by start.
	namespace *namespace
	file      *reservationFile
	recorder  *recorder
}

func newExport(log *slog.Logger, request export.Request) *runningExport {
	share := request.Share
	e := &runningExport{log: log, address: portalOf(share), blockSize: blockSizeOf(share),
		store: backstoreOf(share.Serial), target: target(share.Target)}
	e.share.Store(&share)
	e.ctx, e.stop = context.WithCancelCause(context.Background())
	return e
}

// start opens the port last, so that no initiator finds a target without its disk or its reservations.
func (e *runningExport) start(ctx context.Context, request export.Request) error {
	share := request.Share
	saved, err := e.loadReservations(ctx, request)
	if err != nil {
		return err
	}
	if err := configfs.Mount(); err != nil {
		return err
	}
	if err := e.store.create(request.Device, share.Serial, e.blockSize); err != nil {
		return err
	}
	if e.file, err = createReservationFile(share.Serial, request.Dir); err != nil {
		return err
	}
	if err := e.store.restore(saved, e.target); err != nil {
		return err
	}
	if err := e.target.create(e.store, share.Serial); err != nil {
		return err
	}
	if err := e.target.admit(initiatorsOf(share), share.Secret); err != nil {
		return err
	}
	if e.namespace, err = newNamespace(e.address.Addr()); err != nil {
		return err
	}
	if err := e.namespace.do(func() error { return e.target.listen(e.address) }); err != nil {
		return err
	}
	e.recorder = &recorder{serial: share.Serial, state: request.State, written: e.file.written, current: e.store.reservations,
		turn: make(chan struct{}, 1), stored: saved}
	if err := e.recorder.audit(ctx); err != nil { // proves that the kernel has taken over every reservation
		return err
	}
	listener, err := portalAt(e.address).Listen(ctx)
	if err != nil {
		return err
	}
	r := &relay{log: e.log, share: e.share.Load, dial: e.dialTarget, recorder: e.recorder, fail: e.stop, limits: defaultTimeLimits}
	e.goroutines.Go(func() { r.run(e.ctx, listener) })
	e.goroutines.Go(func() { e.stop(e.recorder.runAudits(e.ctx)) })
	return nil
}

// loadReservations returns the reservations that the share starts with.
func (e *runningExport) loadReservations(ctx context.Context, request export.Request) (reservations, error) {
	share := request.Share
	data, err := request.State.Load(ctx)
	if err != nil {
		return nil, fmt.Errorf("load the persistent reservations: %w", err)
	}
	if len(data) == 0 {
		return nil, nil
	}
	serial, saved, err := decodeState(data)
	if err != nil {
		return nil, fmt.Errorf("the share's persistent reservations cannot be read (%w); to discard them, stop all initiators, "+
			"remove the share and create it again", err)
	}
	if serial != share.Serial {
		e.log.Warn("ignoring the persistent reservations of an earlier share", "serial", serial)
		saved = nil
	}
	initiators := initiatorsOf(share)
	saved = saved.without(func(initiator string) bool { return !slices.Contains(initiators, initiator) })
	// Load may have returned a Store that did not finish. Initiators are about to see it, so it must become final.
	return saved, storeReservations(ctx, request.State, share.Serial, saved)
}

func (e *runningExport) dialTarget(ctx context.Context) (conn *net.TCPConn, err error) {
	err = e.namespace.do(func() error {
		conn, err = dial(ctx, e.address)
		return err
	})
	return conn, err
}

// Listener implements export.Export.
func (e *runningExport) Listener() export.Listener {
	return export.Listener{Address: e.address}
}

// Update implements export.Export. A new size needs no work, because LIO asks the device each time. LIO has no unit
// attention for a new size, so initiators see it after a rescan. A new secret applies from each initiator's next login.
func (e *runningExport) Update(ctx context.Context, share gateway.Share) error {
	if err := validate(share); err != nil {
		return err
	}
	if portalOf(share) != e.address || target(share.Target) != e.target || blockSizeOf(share) != e.blockSize {
		return errors.New("the address, the target's name and the block size cannot change while the share is exported")
	}
	e.share.Store(&share)
	admitted, err := e.target.initiators()
	if err != nil {
		return err
	}
	wanted := initiatorsOf(share)
	for _, initiator := range admitted {
		if slices.Contains(wanted, initiator) {
			continue
		}
		if err := e.dismiss(ctx, initiator); err != nil {
			return err
		}
	}
	return e.target.admit(wanted, share.Secret)
}

// dismiss ends an initiator's sessions, and removes its registrations as if it had unregistered.
func (e *runningExport) dismiss(ctx context.Context, initiator string) error {
	// Giving up here gives up the export, and so also ends the Store of a command that has the turn.
	defer context.AfterFunc(ctx, func() { e.stop(context.Cause(ctx)) })()
	err := e.recorder.takeTurn(e.ctx)
	if err == nil {
		err = e.target.dismiss(initiator)
	}
	if err == nil {
		err = e.recorder.endTurn(e.ctx, initiator)
	}
	if err != nil {
		e.stop(err)
	}
	return err
}

// Check implements export.Export. It also notices that another program, such as targetcli, has removed the target.
func (e *runningExport) Check() error {
	if err := context.Cause(e.ctx); err != nil {
		return err
	}
	if err := errors.Join(e.target.check(e.address), e.file.check()); err != nil {
		e.stop(err)
		return err
	}
	return nil
}

// close releases what the process holds, and leaves LIO's objects to removeFromKernel. It may be repeated.
func (e *runningExport) close() {
	e.stop(errWithdrawn)
	e.goroutines.Wait()
	if e.namespace != nil {
		e.namespace.close()
	}
	if e.file != nil {
		e.file.close()
	}
}

// removeFromKernel removes a share's objects in the reverse order of start, however far start got, and in whichever process.
func removeFromKernel(serial, dir string) error {
	store := backstoreOf(serial)
	owner, err := store.owner()
	if err != nil {
		return err
	}
	if owner != "" {
		if err := owner.remove(); err != nil {
			return err
		}
	}
	if err := removeReservationFile(serial, dir); err != nil {
		return err
	}
	return store.remove()
}
