package peer

import (
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// accept accepts links from peers until ln is closed.
func (ls *Links) accept(ln net.Listener) {
	pause := backoffMin
	for {
		conn, err := ln.Accept()
		if err != nil {
			if ls.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			ls.cfg.Logger.Warn("accept a link", "err", err)
			if !clock.Sleep(ls.ctx, pause) {
				return
			}
			pause = backoff.Between(backoffMin, backoffMax).Next(pause)
			continue
		}
		pause = backoffMin
		ls.handshakes.enter(conn)
		ls.wg.Go(func() {
			if ls.cfg.Admit != nil && ls.cfg.Admit(ls.ctx, conn) != nil {
				ls.handshakes.leave(conn)
				conn.Close()
				return
			}
			l, err := ls.handshake(conn, nil)
			ls.handshakes.leave(conn) // in case the handshake failed early
			if errors.Is(err, errGuest) {
				return
			}
			if err != nil {
				err = withClock(err)
				conn.Close()
				ls.refused(conn.RemoteAddr().String(), err)
				return
			}
			l.run()
		})
	}
}

// handshakes lists the incoming connections whose handshake is under way, the oldest first.
type handshakes struct {
	mu   sync.Mutex
	list []net.Conn // has at most handshakesMax entries
}

// enter adds a connection to the list. If that is full, the host with the most loses its oldest. A real peer
// finishes within milliseconds, and idle connections must not lock peers out.
func (h *handshakes) enter(conn net.Conn) {
	var oldest net.Conn
	h.mu.Lock()
	if len(h.list) == handshakesMax {
		var hosts fair.Tally
		for _, c := range h.list {
			hosts.Add(remoteHost(c), 1)
		}
		most := hosts.Of(hosts.Largest())
		i := slices.IndexFunc(h.list, func(c net.Conn) bool { return hosts.Of(remoteHost(c)) == most })
		oldest = h.list[i]
		h.list = slices.Delete(h.list, i, i+1)
	}
	h.list = append(h.list, conn)
	h.mu.Unlock()
	if oldest != nil {
		oldest.Close()
	}
}

func remoteHost(conn net.Conn) string {
	if addr, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		return addr.IP.String()
	}
	return ""
}

func (h *handshakes) leave(conn net.Conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.list, conn); i >= 0 {
		h.list = slices.Delete(h.list, i, i+1)
	}
}

// refused logs why an incoming link was not accepted. Port scans are frequent, so unknown callers are logged at debug
// level. The failure of a known peer is recorded for the status by server.noteFailure.
func (ls *Links) refused(addr string, err error) {
	if r, ok := errors.AsType[*wire.RefusedError](err); ok {
		if p := ls.others()[r.Peer]; p != nil {
			p.noteFailure(ls, err)
			return
		}
	}
	level := slog.LevelDebug
	if isDistrusted(err) || expired(err) { // warn here, because the dialling side is not told why its certificate was refused
		if _, ok := ls.expired.Pass(ls.cfg.Clock(), ""); ok {
			level = slog.LevelWarn
		}
	}
	ls.cfg.Logger.Log(ls.ctx, level, "link not accepted", "addr", addr, "err", err)
}
