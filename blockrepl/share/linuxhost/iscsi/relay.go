package iscsi

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/portal"
)

const (
	// connectionsMax bounds the connections to one share. A further one is closed at once, and its initiator tries again.
	connectionsMax = 1024
	// loginsMax bounds those connections from one address that LIO has not admitted, so that a stranger cannot take all.
	loginsMax = 32
)

// timeLimits end a connection, whose initiator then logs in again and repeats its commands.
type timeLimits struct {
	login time.Duration // until LIO has admitted the initiator; so it also bounds a whole discovery
	// turn bounds a reservation command's wait for its turn. PREEMPT AND ABORT waits until the preempted initiator has
	// acknowledged its aborted commands, and that acknowledgment may be queued behind the waiting command.
	turn   time.Duration
	answer time.Duration // until LIO has answered a reservation command; LIO does not answer one that was aborted
	// closing ends the whole export. It is how long LIO may take to close a connection that has the turn.
	closing time.Duration
}

var defaultTimeLimits = timeLimits{login: 15 * time.Second, turn: 5 * time.Second, answer: 10 * time.Second, closing: 10 * time.Second}

// relay accepts the initiators' connections, and connects each to LIO.
type relay struct {
	log      *slog.Logger
	share    func() *gateway.Share // as of its last change
	dial     func(ctx context.Context) (*net.TCPConn, error)
	recorder *recorder
	fail     func(error) // ends the export, and with it the context of run
	limits   timeLimits

	mu     sync.Mutex
	logins fair.Tally // by address
}

// run serves the listener until ctx ends. It then resets all connections, and waits for their goroutines.
func (r *relay) run(ctx context.Context, listener *net.TCPListener) {
	portal.Serve(ctx, r.log, listener, connectionsMax, r.serve)
}

func (r *relay) serve(ctx context.Context, initiator *net.TCPConn) {
	_ = initiator.SetDeadline(time.Now().Add(r.limits.login)) // it fails only for a connection that has ended
	endLogin, ok := r.beginLogin(initiator.RemoteAddr().(*net.TCPAddr).AddrPort().Addr())
	if !ok {
		return
	}
	defer endLogin()
	// LIO accepts no other connection while it waits for the first PDU of one. So a silent peer must not reach it.
	first, err := readShort(initiator, opLoginRequest)
	if err != nil {
		return
	}
	if first.isDiscoveryWithCHAP() {
		if discover(initiator, first, r.share()) == nil && initiator.CloseWrite() == nil {
			_, _ = io.Copy(io.Discard, initiator) // an earlier reset could overtake the last reply
		}
		return
	}
	lio, err := r.dial(ctx)
	if err != nil {
		if ctx.Err() == nil {
			r.log.Warn("cannot connect to the kernel's iSCSI target", "err", err)
		}
		return
	}
	defer portal.ResetAtEnd(ctx, lio)()
	c := &connection{relay: r, initiator: initiator, lio: lio, endLogin: endLogin}
	c.run(ctx, first)
}

// beginLogin counts a connection until end is called, which may be repeated. It returns false if the address has too many.
func (r *relay) beginLogin(address netip.Addr) (end func(), ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.logins.Of(address.String()) == loginsMax {
		return nil, false
	}
	r.logins.Add(address.String(), 1)
	return sync.OnceFunc(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.logins.Add(address.String(), -1)
	}), true
}
