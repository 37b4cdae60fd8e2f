package relay

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// bulkLeast is the shortest body of a Bulk route that waits for its turn in the link. Its requests and refusals are shorter.
const bulkLeast = 4 << 10

// send queues a request or an answer with that body.
func send(l *peer.Link, m wire.Message, body []byte, bulk bool) {
	if bulk && len(body) >= bulkLeast {
		l.SendCopy(m)
	} else {
		l.Send(0, m)
	}
}

// withinTransfer is context.WithTimeout for a call of a Bulk route. The time starts anew if it ends while copies wait for the
// link, in either direction, because a full link is no fault of the peer. askTimeout still bounds the call.
func (r *Relay) withinTransfer(ctx context.Context, to record.ServerID, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() { // ends with ctx
		defer cancel(context.DeadlineExceeded)
		late := time.NewTicker(limit)
		defer late.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-late.C:
			}
			if l := r.cfg.Links().To(to); l == nil || !l.IsCopying() {
				return
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
