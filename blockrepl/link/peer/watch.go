package peer

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// pulse decides from a link's traffic whether it is dead or idle. It counts beats instead of measuring time.
// So reads and writes need no clock, and a pause of this process does not count against the peer.
type pulse struct {
	heard  atomic.Bool   // bytes have arrived since the last beat
	writes atomic.Uint64 // incremented before and after each write, so it is odd during one

	// Owned by the caller of beat.
	seen   uint64 // writes at the last beat
	silent int    // beats in a row without bytes from the peer
	still  int    // beats in a row at which writes had not changed
}

// beat is called once in every period. It returns the reason to close the link, or whether a heartbeat is due.
func (p *pulse) beat(period time.Duration) (dead string, idle bool) {
	p.silent++
	if p.heard.Swap(false) {
		p.silent = 0
	}
	p.still++
	if n := p.writes.Load(); n != p.seen {
		p.seen, p.still = n, 0
	}
	writing := p.seen%2 == 1
	switch {
	case p.silent >= deadAfter:
		return "nothing was heard for too long", false
	case writing && time.Duration(p.still)*period >= writeTimeout:
		return fmt.Sprintf("a write to the peer has hung for %v", writeTimeout), false
	}
	return "", !writing && p.still > 0
}

// watch closes a dead link, and sends heartbeats on an idle one so that the peer does not consider it dead.
func (l *Link) watch(quit chan struct{}) {
	cfg := &l.links.cfg
	t := time.NewTimer(cfg.Timeout)
	defer t.Stop()
	for {
		t.Reset(clock.UntilBeat(cfg.Clock().Sub(l.links.began), cfg.Timeout))
		select {
		case <-quit:
			return
		case <-t.C:
		}
		dead, idle := l.pulse.beat(cfg.Timeout)
		if dead != "" {
			l.Close(dead)
			return
		}
		if idle {
			l.out.control(0, &wire.Heartbeat{})
		}
		l.checkStable(cfg.Clock())
	}
}
