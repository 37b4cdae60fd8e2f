package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sys/unix"
)

// handshake runs the TLS and protocol handshakes and installs the link as the peer's current one. p is the
// dialled peer, or nil when accepting.
func (ls *Links) handshake(raw net.Conn, p *server) (*Link, error) {
	ctx, cancel := context.WithTimeout(ls.ctx, handshakeTimeout)
	defer cancel()
	stop := context.AfterFunc(ls.ctx, func() { raw.Close() })
	defer stop()
	if err := raw.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, err
	}
	unpace(raw)
	admit := func(h *wire.Hello) error { return ls.others()[h.Server].admit(h.Incarnation) }
	side := wire.Side{Known: append(ls.Others(), ls.cfg.Self), Admit: admit, Hello: wire.Hello{
		VersionMin: wire.OldestVersion, VersionMax: wire.Version, Server: ls.cfg.Self,
		Incarnation: ls.cfg.Incarnation, Nonce: ls.nonce, Cluster: ls.cfg.Cluster, Software: ls.cfg.Software,
	}}
	if ls.cfg.Upgraded != nil && ls.cfg.Upgraded() {
		side.VersionMin = wire.Version
	}
	shake := wire.Accept
	if p != nil {
		side.Expect = p.id
		shake = wire.Dial
	}
	conn, err := ls.secure(ctx, raw, side.Expect)
	if err != nil {
		return nil, err
	}
	if t, ok := conn.(*tls.Conn); ok && p == nil && isGuest(t.ConnectionState()) {
		return nil, ls.receive(raw, conn)
	}
	var statusMessage io.ReadWriter = conn
	if p == nil {
		if statusMessage, err = ls.divertTunnel(raw, conn); err != nil {
			return nil, err
		}
	}
	theirs, version, err := shake(statusMessage, &side)
	if err != nil {
		return nil, err
	}
	if err := certified(conn, theirs.Server); err != nil {
		return nil, err
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	ls.handshakes.leave(raw)
	if p == nil {
		p = ls.others()[theirs.Server]
		if p == nil {
			return nil, errLeft
		}
	}
	return p.install(ls, &Link{raw: raw, conn: conn, gauge: NewGauge(raw), unsent: newUnsentLimit(raw), inc: theirs.Incarnation, version: version})
}

// errGuest means that an accepted connection is not a link between servers, but a remote admin's connection or a
// client's tunnel. It was passed to Config.Guest or Config.Tunnel.
var errGuest = errors.New("the connection is a guest's")

// receive passes a connection that is not a link to Config.Guest.
func (ls *Links) receive(raw, conn net.Conn) error {
	if ls.cfg.Guest == nil {
		return errNoGuests
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	ls.handshakes.leave(raw)
	ls.cfg.Guest(conn)
	return errGuest
}

// unpace turns off pacing congestion control, such as BBR, on a link within this host. There is no bottleneck
// to find, and the timers cost CPU (5 % of a 4 KiB write with three servers on one host).
func unpace(conn net.Conn) {
	t, ok := conn.(*net.TCPConn)
	if !ok || !staysOnHost(t) {
		return
	}
	raw, err := t.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno") // always available, even unprivileged
	})
}

func staysOnHost(t *net.TCPConn) bool {
	local, remote := t.LocalAddr().(*net.TCPAddr), t.RemoteAddr().(*net.TCPAddr)
	return remote.IP.IsLoopback() || remote.IP.Equal(local.IP)
}

// secure does the TLS handshake, when keys are configured.
func (ls *Links) secure(ctx context.Context, conn net.Conn, dialled record.ServerID) (net.Conn, error) {
	cfg := ls.cfg.TLS
	if cfg == nil {
		return conn, nil
	}
	var t *tls.Conn
	conn = &batcher{Conn: conn}
	if dialled.IsZero() {
		t = tls.Server(conn, admittingGuests(cfg))
	} else {
		cfg = cfg.Clone()
		cfg.ServerName = dialled.String()
		t = tls.Client(conn, cfg)
	}
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("TLS handshake: %w", err)
	}
	return t, nil
}

// certified checks that the peer's certificate matches the id that it claims.
func certified(conn net.Conn, id record.ServerID) error {
	t, ok := conn.(*tls.Conn)
	if !ok {
		return nil
	}
	certs := t.ConnectionState().PeerCertificates
	if len(certs) == 0 {
		return fmt.Errorf("server %s showed no certificate", id)
	}
	if err := names(certs[0], id); err != nil {
		return fmt.Errorf("server %s showed the certificate of another server: %w", id, err)
	}
	return nil
}

// names checks that c is the certificate of server id. Its host names are not enough, because a host name may equal
// another server's id, and revocations go by the holder that the certificate's URI names.
func names(c *x509.Certificate, id record.ServerID) error {
	if err := c.VerifyHostname(id.String()); err != nil {
		return err
	}
	for _, u := range c.URIs {
		if holder, ok := strings.CutPrefix(u.Path, "/server/"); ok && u.Scheme == "blockrepl" && holder != id.String() {
			return fmt.Errorf("it names server %s", holder)
		}
	}
	return nil
}

// expired reports whether err is about a certificate that has expired or is not yet valid.
func expired(err error) bool {
	var invalid x509.CertificateInvalidError
	return errors.As(err, &invalid) && invalid.Reason == x509.Expired
}

// isAlert reports whether the other server refused the TLS handshake.
func isAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

// withClock adds to a certificate error the hint that a clock may be wrong.
func withClock(err error) error {
	switch {
	case expired(err):
		return finding.Errorf("%w; if this host's clock is wrong set it, else renew the certificate: %v", err, finding.Run("cert renew"))
	case isAlert(err):
		return fmt.Errorf("%w; the other server refused the TLS handshake, and its log says why: if it does not take this server's certificate, the certificate may be revoked, or the other server's clock may be wrong", err)
	}
	return err
}
