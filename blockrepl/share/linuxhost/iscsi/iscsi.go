// Package iscsi exports a share with LIO, the kernel's iSCSI target. It configures LIO through configfs, and needs no program.
//
// # Persistent reservations
//
// No initiator gets the status of a reservation command, or reads the reservations, before they are in the share's State.
// LIO alone cannot promise this. It writes the reservations to a file without fsync, and it answers RESERVE, RELEASE, CLEAR
// and PREEMPT with GOOD even if that write has failed. It shows a change to other initiators before it writes the file, and
// two commands can write their versions in the wrong order. So LIO listens in a network namespace of its own, and all
// traffic passes through this process:
//
//	initiator ◄──► relay ◄──► LIO ◄──► device
//	                 │ asks    │ writes its file of reservations, which is a FIFO
//	                 ▼         ▼
//	                 recorder ─────► State
//
// The relay lets only one PERSISTENT RESERVE IN or OUT of a share into LIO at a time; that command has the turn. LIO writes
// the file before it answers. The recorder then stores what has arrived in the FIFO, and only after that do the answer and
// the next such command pass. If the process dies or hangs, or the State fails, neither passes.
//
// Reads and writes do not wait for the turn, so a change that is not yet stored can already refuse or allow them. If a crash
// then undoes the change, its initiator has got no status, and nobody has read it. A refused initiator has merely stopped
// too early. An allowed one has done what the unfinished command was about to allow.
//
// A file on FUSE whose write waits for the State would spare the relay. But when the process dies that write fails, and LIO
// replies GOOD. Besides, another initiator's PREEMPT would spin in the kernel for as long as the write waits.
//
// After a takeover an initiator gets the unit attention for a power-on. The generation of the reservations starts again,
// and a SCSI-2 RESERVE is gone, as the standard prescribes for a power-on.
package iscsi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
	"golang.org/x/sync/singleflight"
)

const (
	port = 3260
	// secretBytesMax is the longest name or secret for CHAP that LIO keeps.
	secretBytesMax = 254
)

var (
	serialPattern = regexp.MustCompile(`^[0-9a-f]{32}$`)
	// namePattern matches the name of a target or an initiator that is safe in a path, and in LIO's lists of options.
	namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9.:_-]{0,222}$`)
)

type kind struct {
	log         *slog.Logger
	withdrawals singleflight.Group // by serial

	mu      sync.Mutex
	exports map[string]*runningExport // by serial, from Start to Withdraw
}

var _ export.ConnectionCloser = (*kind)(nil)

// New returns the kind for iSCSI shares.
func New(log *slog.Logger) export.Kind {
	return &kind{log: log, exports: map[string]*runningExport{}}
}

// Check implements export.Kind. It loads the kernel's modules, which also shortens a takeover.
func (k *kind) Check(share gateway.Share) error {
	if err := validate(share); err != nil {
		return err
	}
	if err := configfs.LoadModules("configfs", "target_core_mod", "target_core_iblock", "iscsi_target_mod"); err != nil {
		return err
	}
	if err := checkNotInContainer(); err != nil {
		return err
	}
	err := portalAt(portalOf(share)).CheckFree()
	if running := k.find(share.Serial); running != nil && running.address == portalOf(share) {
		return nil // the share itself has the port
	}
	return err
}

// validate refuses a share that LIO would misunderstand.
func validate(share gateway.Share) error {
	switch {
	case !serialPattern.MatchString(share.Serial):
		return fmt.Errorf("the serial %q is not 32 hexadecimal digits", share.Serial)
	case !share.Address.IsValid():
		return errors.New("an iSCSI share needs an address")
	case blockSizeOf(share) != 512 && blockSizeOf(share) != 4096:
		return fmt.Errorf("the block size is %d, but must be 512 or 4096", share.BlockSize)
	case len(share.Initiators) == 0:
		return errors.New("no initiator may use the share")
	}
	for _, name := range append([]string{share.Target}, share.Initiators...) {
		if !namePattern.MatchString(name) {
			return fmt.Errorf("%q is not an iSCSI name, which has up to 223 letters, digits and the characters . : _ -", name)
		}
	}
	secret := share.Secret
	switch {
	case (secret.User == "") != (secret.Password == ""), (secret.TargetUser == "") != (secret.TargetPassword == ""):
		return errors.New("CHAP needs both a name and a secret")
	case secret.User == "" && (share.Authenticated || secret.TargetUser != ""):
		return errors.New("the initiators' name and secret for CHAP are missing")
	}
	for _, text := range []string{secret.User, secret.Password, secret.TargetUser, secret.TargetPassword} {
		if len(text) > secretBytesMax || strings.HasPrefix(text, unset) || strings.ContainsRune(text, 0) {
			return fmt.Errorf("the kernel cannot use a name or secret for CHAP that begins with %s, has a zero byte, or is longer than %d bytes",
				unset, secretBytesMax)
		}
	}
	return nil
}

func portalOf(share gateway.Share) netip.AddrPort {
	return netip.AddrPortFrom(share.Address.Addr(), port)
}

func blockSizeOf(share gateway.Share) int {
	if share.BlockSize == 0 {
		return 512
	}
	return share.BlockSize
}

// initiatorsOf returns the names in lower case, because LIO lowers the name that an initiator logs in with.
func initiatorsOf(share gateway.Share) []string {
	var names []string
	for _, name := range share.Initiators {
		names = append(names, strings.ToLower(name))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Start implements export.Kind.
func (k *kind) Start(ctx context.Context, request export.Request) (export.Export, error) {
	if err := k.Check(request.Share); err != nil {
		return nil, err
	}
	running := newExport(notice.About(k.log, request.Share.Serial).With("share", request.Share.Volume), request)
	if err := k.add(request.Share.Serial, running); err != nil {
		return nil, err
	}
	if err := running.start(ctx, request); err != nil {
		return nil, err
	}
	return running, nil
}

// CloseConnections implements export.ConnectionCloser. The connections of an earlier process have ended with it.
func (k *kind) CloseConnections(serial, _ string) error {
	if running := k.find(serial); running != nil {
		running.stop(errWithdrawn)
	}
	return nil
}

// Withdraw implements export.Kind. If ctx ends while the kernel waits for the device, the withdrawal continues in the
// background, and the next call waits for it.
func (k *kind) Withdraw(ctx context.Context, serial, dir string) error {
	if !serialPattern.MatchString(serial) {
		return fmt.Errorf("the serial %q is not 32 hexadecimal digits", serial)
	}
	done := k.withdrawals.DoChan(serial, func() (any, error) { return nil, k.withdraw(serial, dir) })
	select {
	case result := <-done:
		return result.Err
	case <-ctx.Done():
		return fmt.Errorf("the kernel's iSCSI target still waits for the device: %w", context.Cause(ctx))
	}
}

func (k *kind) withdraw(serial, dir string) error {
	if running := k.find(serial); running != nil {
		running.close()
	}
	if err := removeFromKernel(serial, dir); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.exports, serial)
	return nil
}

func (k *kind) add(serial string, running *runningExport) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.exports[serial] != nil {
		return fmt.Errorf("a share with the serial %s is exported already", serial)
	}
	k.exports[serial] = running
	return nil
}

func (k *kind) find(serial string) *runningExport {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.exports[serial]
}
