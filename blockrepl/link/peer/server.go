package peer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// server holds the state of a peer that outlasts a link.
type server struct {
	id    record.ServerID
	addrs atomic.Pointer[[]string] // the peer's addresses, at least one; dials try them in turn
	tried atomic.Uint32            // failed dials; selects the next address
	link  atomic.Pointer[Link]     // the current link
	gone  context.Context          // ends when the peer leaves the cluster
	leave context.CancelFunc

	lasted  atomic.Int64 // how long its previous link was up, as a time.Duration; 0: there was none
	stalled atomic.Bool  // the last handshake that this server started timed out

	tunnels        atomic.Int32   // the number of open tunnels to and from the peer
	silenceTimeout silenceTimeout // owned by the watchdog of the current link

	installing sync.Mutex // serializes replacing the link

	swaps  loglimit.Lines // limits warnings about a changed data directory: duplicate ids may alternate
	lacked loglimit.Lines // limits warnings about volumes that the peer expects here, but this server lacks

	mu       sync.Mutex
	trouble  trouble
	flaps    flaps
	inc      record.Incarnation // identifies the data directory with which the peer last linked
	closings map[Volume]closings
	silent   chan struct{} // closed while the peer is silent; see Links.Silent
}

func newServer(id record.ServerID, at []string) *server {
	p := &server{
		id: id, trouble: trouble{lines: loglimit.Lines{Burst: 1, Every: troubleEvery}}, flaps: flaps{lines: loglimit.Lines{Burst: 1, Every: flapEvery}},
		swaps: loglimit.Lines{Burst: 1, Every: swapEvery}, lacked: loglimit.Lines{Burst: 1, Every: loglimit.Forever, Kinds: lackedMax},
	}
	p.addrs.Store(&at)
	p.silent = make(chan struct{})
	p.gone, p.leave = context.WithCancel(context.Background())
	return p
}

// addr is where p is dialled next.
func (p *server) addr() string {
	at := *p.addrs.Load()
	return at[int(p.tried.Load())%len(at)]
}

// end closes the link to a server that has left the cluster, for good.
func (p *server) end() {
	p.installing.Lock()
	p.leave()
	l := p.link.Load()
	p.installing.Unlock()
	if l != nil {
		l.Close("the server has left the cluster")
		<-l.done
	}
}

// closings counts how often a volume has closed the link to a peer.
type closings struct {
	times int
	at    replica.Time // the last time
}

// closedBy counts that v has closed the link to p. If v does so repeatedly, holdBack makes it wait before it uses the
// next link.
func (p *server) closedBy(v Volume, now replica.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closings == nil {
		p.closings = map[Volume]closings{}
	}
	c := p.closings[v]
	if now.Sub(c.at) > closingsForgotten {
		c.times = 0
	}
	p.closings[v] = closings{c.times + 1, now}
}

func (p *server) forget(v Volume) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.closings, v)
}

// holdBack returns how long v must wait before it uses a new link to p, because it has closed earlier links repeatedly.
func (p *server) holdBack(v Volume, now replica.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.closings[v]
	if c.times <= 1 || now.Sub(c.at) > closingsForgotten {
		return 0
	}
	return backoff.Between(holdBackMin, holdBackMax).After(c.times - 1)
}

// admit rejects a second server with p's id while the first is linked. It runs in the handshake so that the
// second server's operator sees the reason.
func (p *server) admit(inc record.Incarnation) error {
	if p == nil || p.gone.Err() != nil { // removed since the handshake checked the id
		return errLeft
	}
	old := p.link.Load()
	if old == nil || old.inc == inc {
		return nil
	}
	return &wire.RefusedError{Peer: p.id, Cause: wire.CauseSameID,
		Reason: fmt.Sprintf("two servers are called %s: the one with data directory %s is linked, and the one with %s wants to be; give one another id", p.id, old.inc, inc)}
}

// errLeft means that the peer left the cluster during the handshake.
var errLeft = &wire.RefusedError{Cause: wire.CauseUnknown, Reason: "the server has left the cluster"}

// newerLink is the close reason of a replaced link.
const newerLink = "a newer link"

// install closes p's current link, waits for it, and replaces it with l.
func (p *server) install(ls *Links, l *Link) (*Link, error) {
	p.installing.Lock()
	defer p.installing.Unlock()
	inc := l.inc
	if err := p.admit(inc); err != nil {
		return nil, err
	}
	now := ls.cfg.Clock()
	if old := p.link.Load(); old != nil {
		old.Close(newerLink)
		<-old.done
	}
	if ls.ctx.Err() != nil {
		return nil, errors.New("this server stops")
	}
	l.session = ls.sessions.Add(1)
	l.links = ls
	l.server = p
	l.up = now
	l.done = make(chan struct{})
	l.written = make(chan struct{})
	l.writing = make(chan struct{}, 1)
	l.repace = make(chan struct{}, 1)
	l.heartbeatMonitor.heard.Store(true) // the handshake counts as traffic from the peer
	p.setSilent(false)
	l.out.init(l.Close)
	l.window = ls.windows.NewWindow()
	p.link.Store(l)
	p.mu.Lock()
	p.trouble.now = nil
	if !p.flaps.going {
		p.trouble.end()
	}
	was := p.inc
	p.inc = inc
	p.mu.Unlock()
	if was != (record.Incarnation{}) && was != inc {
		if _, ok := p.swaps.Pass(now, ""); ok {
			ls.cfg.Logger.Warn("another data directory answers under this server's id; unless that server was replaced, two servers have the same id",
				"peer", p.id.String(), "incarnation", inc.String(), "before", was.String())
		}
	}
	if ls.ctx.Err() != nil {
		l.Close("this server stops") // Stop may have missed this link
	}
	return l, nil
}
