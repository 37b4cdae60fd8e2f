package attach

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// Comes from: attach --backup. Does: has a server resolve the requested point in time once, and keeps the exact name
// that the server gives that state, the pin. Every connection then asks for the pin, so the device never shows another
// state. Goes to: servers.go and layer.go, which connect.

const (
	// backupOpenWait bounds the opening of a backup, for which a server may have to download a day's records.
	backupOpenWait = time.Hour
	// backupSilence is how long a writable overlay waits for a read of the backup. It is longer than a server waits for
	// the archive's store.
	backupSilence = 3 * time.Minute
	// backupRetry bounds the pause between attempts to open a backup, each of which may read the archive's catalog.
	backupRetry = 30 * time.Second
)

// showsFixedState reports whether the device shows a fixed state rather than the live volume.
func (a *attachment) showsFixedState() bool { return a.At != "" || a.Backup }

// moment returns the point in time to request from a server: the pin (the state that a server has already resolved), or
// else Options.At.
func (a *attachment) moment() string {
	if a.pin != "" {
		return a.pin
	}
	return a.At
}

// openBackup has a server open the backup, which the server then keeps open for the connections that follow. Opening
// may take an hour, so openBackup first checks that the server sends NBD's greeting within dialWait, to detect a hung
// server early.
func (a *attachment) openBackup(ctx context.Context, server client.Addr) (info nbdclient.Export, err error) {
	greeting, cancel := context.WithTimeout(ctx, dialWait)
	defer cancel()
	if err := greetNBD(greeting, server, func(net.Conn, *nbdclient.Handshake) error { return nil }); err != nil {
		return info, err
	}
	opening, cancel := context.WithTimeout(ctx, backupOpenWait)
	defer cancel()
	err = greetNBD(opening, server, func(_ net.Conn, h *nbdclient.Handshake) (err error) {
		info, err = h.Info(a.exportName().String())
		return err
	})
	if err != nil || a.pin != "" {
		return info, err
	}
	a.pin = client.PinOf(info.Name)
	if a.pin == "" {
		return info, fmt.Errorf("the server offers %q, which is no backup", info.Name)
	}
	a.logf("%s", strings.TrimPrefix(info.Description, client.DescriptionPrefix))
	return info, nil
}

// openBackupAnywhere calls openBackup on each server until one succeeds, and rotates that server to the front of
// a.Servers. With Options.Wait it retries until ctx ends.
func (a *attachment) openBackupAnywhere(ctx context.Context) error {
	for {
		var refusals []error
		for i, server := range a.Servers {
			_, err := a.openBackup(ctx, server)
			if err == nil {
				a.Servers = slices.Concat(a.Servers[i:], a.Servers[:i])
				return nil
			}
			refusals = append(refusals, fmt.Errorf("attach: %s: %w", server, err))
		}
		if !a.Wait || !clock.Sleep(ctx, backupRetry) {
			return errors.Join(refusals...)
		}
	}
}
