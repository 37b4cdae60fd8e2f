package door

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: a client that reconnects by itself, and has not written. Does: tells the volume of the client's arrival
// (rule D8). Goes to: the client map; package writers explains arrivals.

// announcePauseMax is the longest pause between two attempts to announce an arrival.
const announcePauseMax = 10 * time.Second

// isUnattachedWriter reports whether rule D8 applies to the client. An arrival needs a known handshake.
func (d *Disk) isUnattachedWriter() bool {
	r := &d.request
	return r.Reconnects() && !r.Export.ReadOnly && !r.Handshake.IsZero() && !d.group.hasAttached()
}

// announce starts to announce the client's arrival, and retries until the client attaches or leaves. The channel is
// closed after the first attempt.
func (d *Disk) announce() <-chan struct{} {
	tried := make(chan struct{})
	attempt := func() (done bool) { return !d.isUnattachedWriter() || d.tell(d.ctx, AskArrive) == nil }
	d.wg.Go(func() {
		done := attempt()
		close(tried)
		for pause := pauseMin; !done && clock.Sleep(d.ctx, pause); pause = backoff.Between(pauseMin, announcePauseMax).Next(pause) {
			done = attempt()
		}
	})
	return tried
}

// arrive announces a new client, or its view, before the client reads. It waits only briefly, because a client must be
// able to read a volume that cannot commit.
func (d *Disk) arrive() {
	if d.isUnattachedWriter() {
		select {
		case <-d.announce():
		case <-time.After(d.door.cfg.PeerTimeout / 4):
		}
	}
}

func (d *Disk) tell(ctx context.Context, q Question) error {
	r := d.request
	trail, layout := d.group.current()
	r.View = trail.View
	_, err := d.door.Query(ctx, &r, layout, q)
	return err
}
