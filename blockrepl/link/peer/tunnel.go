package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A tunnel is a connection of its own to a peer's address, so that a client's data never delays replication on
// the link. After the TLS handshake the dialler sends
//
//	"BRTU" | its id (8) | the id that it dialled (8)
//
// and the rest belongs to the caller.
const tunnelMagic = "BRTU"

// TunnelFunc serves a tunnel until it or ctx ends. certified reports whether the peer presented its server
// certificate; otherwise it connected over loopback in a cluster without TLS.
type TunnelFunc func(ctx context.Context, conn net.Conn, from record.ServerID, certified bool)

// tunnel is a separate connection to a peer for a client's data. It closes without a TLS close_notify, which would
// block while the peer hangs.
type tunnel struct {
	net.Conn
	raw     net.Conn
	untrack func()
}

// newTunnel returns a tunnel that closes when the peer's certificate is refused.
func (ls *Links) newTunnel(p *server, raw, conn net.Conn) *tunnel {
	untrack := ls.track(conn, func(error) { raw.Close() })
	p.countTunnel(1)
	return &tunnel{conn, raw, sync.OnceFunc(func() {
		untrack()
		p.countTunnel(-1)
	})}
}

func (t *tunnel) Write(p []byte) (int, error) { return writeBatched(t.Conn, p) }

// NetConn returns the connection below TLS.
func (t *tunnel) NetConn() net.Conn { return t.raw }

// BeforeSocketRead makes Read call f whenever it has used up the bytes that it has buffered, and so may have to wait.
// It does nothing and returns false if the tunnel buffers nothing, because it has no TLS.
func (t *tunnel) BeforeSocketRead(f func()) bool {
	secure, ok := t.Conn.(*tls.Conn)
	if ok {
		secure.NetConn().(*batcher).beforeRead = f
	}
	return ok
}

func (t *tunnel) Close() error {
	t.untrack()
	return t.raw.Close()
}

// CheckTunnel returns why a peer cannot accept a tunnel now, or nil.
func (ls *Links) CheckTunnel(to record.ServerID) error {
	switch l := ls.To(to); {
	case l == nil:
		return errors.New("no link to it")
	case !l.Private():
		return errors.New("doors need TLS between servers: configure [peer_tls]")
	}
	return nil
}

// DialTunnel opens a tunnel to a peer.
func (ls *Links) DialTunnel(ctx context.Context, to record.ServerID) (_ net.Conn, err error) {
	p := ls.others()[to]
	if p == nil {
		return nil, errLeft
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := ls.cfg.Net.Dial(ctx, p.addr())
	if err != nil {
		return nil, dialError{err}
	}
	unpace(raw)
	conn, err := ls.secure(ctx, raw, to)
	if err == nil {
		err = certified(conn, to)
	}
	if err == nil {
		_, err = conn.Write(append(append([]byte(tunnelMagic), ls.cfg.Self[:]...), to[:]...))
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	return ls.newTunnel(p, raw, conn), nil
}

// divertTunnel serves an accepted connection to its end if it is a tunnel, and then returns errGuest. Otherwise
// it returns the unread connection for the link's handshake.
func (ls *Links) divertTunnel(raw, conn net.Conn) (io.ReadWriter, error) {
	magic := make([]byte, len(tunnelMagic))
	if _, err := io.ReadFull(conn, magic); err != nil {
		return nil, fmt.Errorf("receive hello: %w", err)
	}
	if string(magic) != tunnelMagic || ls.cfg.Tunnel == nil {
		return struct {
			io.Reader
			io.Writer
		}{io.MultiReader(bytes.NewReader(magic), conn), conn}, nil
	}
	var ids [16]byte
	if _, err := io.ReadFull(conn, ids[:]); err != nil {
		return nil, fmt.Errorf("accept a tunnel: %w", err)
	}
	from := record.ServerID(ids[:8])
	to := record.ServerID(ids[8:])
	p := ls.others()[from]
	switch {
	case to != ls.cfg.Self || p == nil:
		return nil, fmt.Errorf("accept a tunnel from %q to %q: refused, because it is not from a peer to this server", from, to)
	case !private(conn):
		return nil, fmt.Errorf("accept a tunnel from %s: refused, because the tunnel has no TLS", from)
	}
	if err := errors.Join(certified(conn, from), conn.SetDeadline(time.Time{})); err != nil {
		return nil, fmt.Errorf("accept a tunnel: %w", err)
	}
	ls.handshakes.leave(raw)
	t := ls.newTunnel(p, raw, conn)
	defer t.Close()
	defer context.AfterFunc(p.gone, func() { raw.Close() })()
	_, secure := conn.(*tls.Conn)
	ls.cfg.Tunnel(ls.ctx, t, from, secure)
	return nil, errGuest
}
