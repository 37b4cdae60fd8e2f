package peer

import (
	"context"
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// probeExit notifies the volumes if nothing listens at p's addresses. Then p's process has exited, and a
// takeover need not wait for the timeout. Flapping links are probed less often, because each probe is another
// connection.
func (ls *Links) probeExit(p *server) {
	p.mu.Lock()
	due := p.flaps.mayProbe(ls.cfg.Clock())
	p.mu.Unlock()
	if !due || p.gone.Err() != nil || !ls.exited(ls.ctx, p) {
		return
	}
	p.mu.Lock()
	p.flaps.exited()
	p.mu.Unlock()
	for _, v := range ls.cfg.Volumes() {
		if v.Concerns(p.id) {
			v.Post(replica.PeerExited{Peer: p.id})
		}
	}
}

// Exited reports whether a peer's process has exited, that is, all its addresses refuse connections.
func (ls *Links) Exited(ctx context.Context, id record.ServerID) bool {
	p := ls.others()[id]
	return p != nil && ls.exited(ctx, p)
}

func (ls *Links) exited(ctx context.Context, p *server) bool {
	ctx, cancel := context.WithTimeout(ctx, exitedTimeout)
	defer cancel()
	addrs := *p.addrs.Load()
	for _, addr := range addrs {
		if !ls.refuses(ctx, addr) {
			return false
		}
	}
	return len(addrs) > 0
}

// refuses reports whether nothing listens at addr. The listening sockets of a killed process may close last, and the
// kernel then resets the connections that wait in them. The dial or the first read can meet that reset, so refuses dials
// again after either.
func (ls *Links) refuses(ctx context.Context, addr string) bool {
	for {
		conn, err := ls.cfg.Net.Dial(ctx, addr)
		reset := errors.Is(err, syscall.ECONNRESET) || err == nil && closes(ctx, conn)
		if !reset {
			return errors.Is(err, syscall.ECONNREFUSED)
		}
		if !clock.Sleep(ctx, backoffMin) {
			return false
		}
	}
}

// closes reports whether the other side closes a new connection at once. A live server waits for the handshake.
func closes(ctx context.Context, conn net.Conn) bool {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })() // ends the read on shutdown
	if err := conn.SetReadDeadline(time.Now().Add(exitedPause)); err != nil {
		return false
	}
	_, err := conn.Read(make([]byte, 1))
	return err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
}
