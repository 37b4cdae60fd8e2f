// Package nvme exports a block device over NVMe/TCP by nvmet, the target of the Linux kernel.
//
// A share is one subsystem with one namespace, and one port of its own at the share's address, which also answers discovery.
//
// nvmet answers "do not retry" to a host that asks for a subsystem that the port lacks, or that does not list the host.
// Linux then removes the host's device and fails its requests. A refused TCP connection, on the other hand, is retried.
// Therefore the port listens only while the subsystem is complete: it is opened last and closed first. A port that all
// shares have in common could not promise that, and would expose each share on every address of the gateway.
//
// The names of ports and of host entries are common to all users of nvmet. So each is written to an inventory in the
// share's directory before it is made, and nothing is changed or removed unless an inventory lists it.
//
// Reservations stay off, because nvmet keeps them only in memory, and a takeover would lose them.
package nvme

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

// kind is nvmet as one gateway process uses it.
type kind struct {
	log *slog.Logger
	editor

	// mu guards the fields below, those of each target, the host entries, and the links to hosts and subsystems. It is not
	// held while a namespace or a port is made or removed, because that can wait for a device.
	mu          sync.Mutex
	started     map[string]bool        // the serials, from Start until Withdraw has succeeded
	targets     map[string]*target     // by serial; those that have a subsystem and a port, and may use host entries
	withdrawals map[string]*withdrawal // by serial; those that are running
	hasKeys     *bool                  // whether the kernel knows DH-HMAC-CHAP; nil until a share needs it
}

// withdrawal is the goroutine that removes one share. It ends when the kernel has finished, which may be after its caller
// has given up. A repeated Withdraw then waits for the same goroutine.
type withdrawal struct {
	done chan struct{}
	err  error // valid once done is closed
}

var _ export.ConnectionCloser = (*kind)(nil)

// New returns the Kind for NVMe/TCP. A process must use only one, because its shares have host entries in common.
func New(log *slog.Logger) export.Kind {
	return &kind{log: log, started: map[string]bool{}, targets: map[string]*target{}, withdrawals: map[string]*withdrawal{}}
}

// Check implements export.Kind.
func (k *kind) Check(share gateway.Share) error {
	if err := validate(share); err != nil {
		return err
	}
	if err := configfs.LoadModules("nvmet", "nvmet-tcp"); err != nil {
		return err
	}
	if err := configfs.Mount(); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.started[share.Serial] {
		if exists(subsystemPath(share.Target)) {
			return foreignSubsystem(share.Target)
		}
		if err := checkPortIsFree(share.Address.Addr()); err != nil {
			return err
		}
	}
	return k.checkHostsLocked(share)
}

// Start implements export.Kind. The port does not listen before the export's Listen.
func (k *kind) Start(ctx context.Context, request export.Request) (export.Export, error) {
	share := request.Share
	if err := errors.Join(ctx.Err(), k.Check(share)); err != nil {
		return nil, err
	}
	if err := checkBlockSize(request.Device, share); err != nil {
		return nil, err
	}
	t := &target{kind: k, dir: request.Dir, started: share}
	if err := k.markStarted(share); err != nil {
		return nil, err
	}
	if err := t.makeSubsystem(request.Device); err != nil {
		return nil, err
	}
	if err := t.makePort(); err != nil {
		return nil, err
	}
	k.mu.Lock()
	k.targets[share.Serial] = t
	k.mu.Unlock()
	if err := t.Update(ctx, share); err != nil {
		return nil, err
	}
	return t, nil
}

func (k *kind) markStarted(share gateway.Share) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.started[share.Serial] {
		return fmt.Errorf("the earlier export of %s has not been withdrawn", share.Volume)
	}
	k.started[share.Serial] = true
	return nil
}

// CloseConnections implements export.ConnectionCloser.
func (k *kind) CloseConnections(serial, dir string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if t := k.targets[serial]; t != nil {
		t.stopped = errors.New("the export is being withdrawn")
	}
	made, err := loadInventory(dir)
	if err != nil {
		return err
	}
	if owns, err := made.ownsPort(); !owns {
		return err
	}
	return k.remove(made.portLink())
}

// Withdraw implements export.Kind.
func (k *kind) Withdraw(ctx context.Context, serial, dir string) error {
	w := k.startWithdrawal(serial, dir)
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
		return fmt.Errorf("wait for nvmet to finish its requests: %w", context.Cause(ctx))
	}
}

func (k *kind) startWithdrawal(serial, dir string) *withdrawal {
	k.mu.Lock()
	defer k.mu.Unlock()
	if w := k.withdrawals[serial]; w != nil {
		return w
	}
	w := &withdrawal{done: make(chan struct{})}
	k.withdrawals[serial] = w
	go func() {
		defer close(w.done)
		w.err = k.withdraw(serial, dir)
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.withdrawals, serial)
		if w.err == nil {
			delete(k.started, serial)
			delete(k.targets, serial)
		}
	}()
	return w
}

func (k *kind) withdraw(serial, dir string) error {
	if err := k.CloseConnections(serial, dir); err != nil {
		return err
	}
	made, err := loadInventory(dir)
	if err != nil || made.Subsystem == "" {
		return err
	}
	if err := k.removeSubsystem(made.Subsystem, serial); err != nil {
		return err
	}
	if err := k.releaseHosts(serial, dir, made); err != nil {
		return err
	}
	// The port comes last, because its removal waits for the closed connections of all subsystems, even those of others.
	if err := k.removePort(made, serial); err != nil {
		return err
	}
	return k.remove(inventoryPath(dir))
}

// nameBytesMax is the length of the longest NQN.
const nameBytesMax = 223

// validate refuses what nvmet cannot export. The servers have checked the share too, but here its names become paths.
func validate(share gateway.Share) error {
	address := share.Address.Addr()
	switch {
	case !address.IsValid():
		return errors.New("an NVMe share needs an address")
	case address.Is6() && address.IsLinkLocalUnicast():
		return fmt.Errorf("an NVMe share cannot have the link-local address %s", address)
	case len(share.Serial) != 32 || strings.Trim(share.Serial, "0123456789abcdefABCDEF") != "":
		return fmt.Errorf("the serial %q is not 32 hexadecimal digits", share.Serial)
	}
	for _, name := range append([]string{share.Target}, share.Initiators...) {
		if !strings.HasPrefix(name, "nqn.") || len(name) > nameBytesMax || strings.ContainsFunc(name, isUnfitForName) {
			return fmt.Errorf("%q is not an NQN, which begins with \"nqn.\" and has at most %d bytes, without slashes or spaces", name, nameBytesMax)
		}
	}
	return keysOf(share).validate()
}

func isUnfitForName(r rune) bool { return r <= ' ' || r == '/' || r == 0x7f }

func listenAddress(address netip.Addr) netip.AddrPort { return netip.AddrPortFrom(address, tcpPort) }
