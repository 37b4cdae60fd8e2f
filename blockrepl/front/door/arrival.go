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

// announcement is the progress of one announce.
type announcement struct {
	tried chan struct{} // closed after the first attempt
	done  chan struct{} // closed once the arrival is committed, or needless
}

// announce starts to announce the client's arrival, and retries until the client attaches or leaves.
func (d *Disk) announce() announcement {
	a := announcement{tried: make(chan struct{}), done: make(chan struct{})}
	attempt := func() (done bool) { return !d.isUnattachedWriter() || d.tell(d.ctx, AskArrive) == nil }
	d.wg.Go(func() {
		done := attempt()
		close(a.tried)
		for pause := pauseMin; !done && clock.Sleep(d.ctx, pause); pause = backoff.Between(pauseMin, announcePauseMax).Next(pause) {
			done = attempt()
		}
		if done {
			close(a.done)
		}
	})
	return a
}

// arrive announces a new client before it reads. It waits only briefly, because QEMU does not repeat its first opening.
func (d *Disk) arrive() {
	if d.isUnattachedWriter() {
		select {
		case <-d.announce().tried:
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
