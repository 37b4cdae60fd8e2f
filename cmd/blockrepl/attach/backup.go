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

// Comes from: attach --backup. Does: has a server resolve the moment once, and keeps the name that the server gives
// it, the pin. Every connection then asks for the pin, so the device never shows another state. Goes to: servers.go and
// layer.go, which connect.

const (
	// backupOpenWait bounds the opening of a backup, for which a server may have to download a day's records.
	backupOpenWait = time.Hour
	// backupSilence is how long a layer waits for a read, which is longer than a server waits for its store.
	backupSilence = 3 * time.Minute
	// backupRetry bounds the pause between attempts to open a backup, each of which may read the archive's catalog.
	backupRetry = 30 * time.Second
)

// looksBack reports whether the device shows a fixed state rather than the live volume.
func (a *attachment) looksBack() bool { return a.At != "" || a.Backup }

// moment returns the moment to ask a server for.
func (a *attachment) moment() string {
	if a.pin != "" {
		return a.pin
	}
	return a.At
}

// openBackup has a server open the backup, which it then keeps open for the connections that follow. A server that
// hangs is given up as soon as usual, because it does not greet.
func (a *attachment) openBackup(ctx context.Context, server client.Addr) (info nbdclient.Export, err error) {
	greeting, cancel := context.WithTimeout(ctx, dialWait)
	defer cancel()
	if err := greetNBD(greeting, server, func(net.Conn, *nbdclient.Handshake) error { return nil }); err != nil {
		return info, err
	}
	opening, cancel := context.WithTimeout(ctx, backupOpenWait)
	defer cancel()
	err = greetNBD(opening, server, func(_ net.Conn, h *nbdclient.Handshake) (err error) {
		info, err = h.Info(a.exportName(server).String())
		return err
	})
	if err != nil || a.pin != "" {
		return info, err
	}
	a.pin = client.PinOf(info.Name)
	if a.pin == "" {
		return info, fmt.Errorf("it offers %q, which is no backup", info.Name)
	}
	a.logf("%s", strings.TrimPrefix(info.Description, client.DescriptionPrefix))
	return info, nil
}

// openBackupAnywhere is openBackup at the first server that can, which becomes the first of a.Servers. With Wait it tries
// until ctx ends.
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
