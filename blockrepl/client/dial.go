package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// dial connects to a server and negotiates, with patience as the timeout.
func (o *Opener) dial(ctx context.Context, server Addr, patience time.Duration, open func(*nbdclient.Handshake) (*nbdclient.Conn, error)) (*nbdclient.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, patience, fmt.Errorf("%w within %v", errSilent, patience))
	defer cancel()
	raw, err := new(net.Dialer).DialContext(ctx, server.Network(), server.Target())
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return nil, err
	}
	cutOff := context.AfterFunc(ctx, func() { raw.Close() })
	conn, err := o.negotiate(ctx, raw, server, open)
	if !cutOff() {
		err = context.Cause(ctx)
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}

func (o *Opener) negotiate(ctx context.Context, raw net.Conn, server Addr, open func(*nbdclient.Handshake) (*nbdclient.Conn, error)) (*nbdclient.Conn, error) {
	h, err := nbdclient.Greet(raw)
	if err == nil && o.TLS != nil {
		err = h.StartTLS(ctx, tlsFor(o.TLS, server))
	}
	if err == nil {
		err = h.StructuredReplies()
	}
	var conn *nbdclient.Conn
	if err == nil {
		conn, err = open(h)
	}
	return conn, markPermanent(err)
}

// tlsFor returns a TLS configuration that expects the dialled host name in the server's certificate.
func tlsFor(conf *tls.Config, server Addr) *tls.Config {
	if conf.ServerName != "" || conf.InsecureSkipVerify {
		return conf
	}
	conf = conf.Clone()
	conf.ServerName = "localhost"
	if host, _, err := net.SplitHostPort(string(server)); err == nil && server.Network() == "tcp" {
		conf.ServerName = host
	}
	return conf
}

// markPermanent wraps errors that a retry will not change in a refusedError.
func markPermanent(err error) error {
	var no *nbdclient.Refusal
	var cert *tls.CertificateVerificationError
	var old *OldTokenError
	switch {
	case errors.As(err, &no) && no.Kind == nbdclient.UnknownExport:
		return refusedError{ErrNoVolume, false}
	case errors.As(err, &no) && no.Kind == nbdclient.TLSRequired:
		return refusedError{errors.New("demands TLS: set Opener.TLS"), true}
	case errors.As(err, &no), errors.As(err, &old), errors.Is(err, nbdclient.ErrProtocol), errors.As(err, &cert), isAlert(err):
		return refusedError{err, true}
	}
	return err
}

// attach opens the volume over a new connection, with a new token.
func (s *session) attach(h *nbdclient.Handshake) (*nbdclient.Conn, error) {
	s.mu.Lock()
	first := !s.failover.open
	size := s.size
	s.mu.Unlock()
	if first && !s.as.Backup {
		s.known.Ask(h, s.volume)
	}
	conn, err := s.open(h)
	switch {
	case err != nil:
		return nil, err
	case conn.Export.ReadOnly() && !s.as.ReadOnly:
		err = ErrHeld
	case conn.Export.Size < size:
		err = fmt.Errorf("the server has %d bytes of the volume, which had %d: is it another volume?", conn.Export.Size, size)
	case s.as.At == "" && !s.as.Backup:
		return conn, nil
	case first:
		s.resolved = conn.Export
		return conn, nil
	case conn.Export.Name != s.resolved.Name:
		err = refusedError{fmt.Errorf("shows %s, and not %s any more", conn.Export.Name, s.resolved.Name), false}
	default:
		if err = CheckNumber(NumberOf(s.resolved.Description), NumberOf(conn.Export.Description)); err == nil {
			return conn, nil
		}
		err = refusedError{err, false}
	}
	_ = conn.Disconnect() // the error is ignored, because dial closes the socket anyway
	return nil, err
}

// open opens the NBD export on a new connection. A writer opens it through Tenure.Connect, which fails if the client
// has lost the volume meanwhile.
func (s *session) open(h *nbdclient.Handshake) (conn *nbdclient.Conn, err error) {
	if s.as.ReadOnly {
		return h.Go(s.exportName().String())
	}
	err = s.tenure.Connect(s.exportName(), time.Now(), func(probe string, name ExportName) (export nbdclient.Export, err error) {
		if probe != "" {
			if _, err := h.Info(probe); err != nil {
				return export, err
			}
		}
		if conn, err = h.Go(name.String()); err != nil {
			return export, err
		}
		return conn.Export, nil
	})
	return conn, err
}

// askSize fetches the volume's size from a server. The result reflects every completed resize.
func (s *session) askSize(ctx context.Context) (int64, error) {
	if s.as.At != "" || s.as.Backup { // a past state never grows, so the cached size is right
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.size, s.err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	s.mu.Lock()
	search := newFailover(s.failover.servers, s.failover.at, s.as.Silence)
	s.mu.Unlock()
	for {
		conn, err := s.as.dial(ctx, search.server(), search.patience(), func(h *nbdclient.Handshake) (*nbdclient.Conn, error) {
			return h.Go(ExportName{Volume: s.volume, ReadOnly: true, ID: s.known.ID()}.String())
		})
		if err == nil {
			size := conn.Export.Size
			_ = conn.Disconnect() // best effort; the server notices the close
			conn.Close()
			s.mu.Lock()
			defer s.mu.Unlock()
			s.size = max(s.size, size)
			return s.size, nil
		}
		wait, final := search.lost(time.Now(), err, 1)
		if final != nil {
			return 0, final
		}
		pause(ctx, wait)
		switch {
		case s.ctx.Err() != nil:
			<-s.ended
			return 0, s.err
		case ctx.Err() != nil:
			return 0, fmt.Errorf("%w; no server reports the size (%w)", ctx.Err(), search.reason())
		}
	}
}
