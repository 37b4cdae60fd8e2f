package commands

import (
	"context"
	"log/slog"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// At a shutdown, a client on the gateway's own host must unmount before the gateway stops, in case that is the last one. The
// unit cannot be ordered before all network mounts, because it follows the server, which may need such a mount.

const (
	// localClientsWait bounds the wait for such clients. The unit's TimeoutStopSec covers it and gateway.StopTimeout.
	localClientsWait = 40 * time.Second
	localClientsPoll = 250 * time.Millisecond
)

// outlastLocalClients returns a context that ends after ctx: at once, or at a shutdown when the local clients have left.
func outlastLocalClients(ctx context.Context, log *slog.Logger, connected func() bool, isShutdown func(context.Context) bool) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	forget := context.AfterFunc(ctx, func() {
		defer cancel()
		waiting, endWait := context.WithTimeout(later, localClientsWait)
		defer endWait()
		if !connected() || !isShutdown(waiting) {
			return
		}
		log.Info("waiting until this host has unmounted its own shares", "limit", localClientsWait)
		for connected() {
			if !clock.Sleep(waiting, localClientsPoll) {
				return
			}
		}
	})
	return later, func() {
		forget()
		cancel()
	}
}
