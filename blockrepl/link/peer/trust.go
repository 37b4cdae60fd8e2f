package peer

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
)

// Trust decides which certificates the cluster still accepts, among those that TLS has verified.
type Trust interface {
	// Check returns why a certificate is refused, or nil.
	Check(*x509.Certificate) error
	// Track calls abort if the cluster stops accepting the certificate before done is called. The certificate may be
	// nil.
	Track(c *x509.Certificate, abort func(error)) (done func())
}

// distrusted is the error of a handshake in which this server has refused the peer's certificate.
type distrusted struct{ error }

func (e distrusted) Unwrap() error { return e.error }

func isDistrusted(err error) bool {
	_, ok := errors.AsType[distrusted](err)
	return ok
}

// trusting returns a copy of the TLS configuration for links and tunnels that also checks the peer's certificate with
// trust. It refuses within the handshake, so that the other server never considers the link established.
// VerifyConnection also runs for a resumed session.
func trusting(cfg *tls.Config, trust Trust) *tls.Config {
	if cfg == nil {
		return cfg
	}
	verify := cfg.VerifyConnection
	cfg = cfg.Clone()
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		if verify != nil {
			if err := verify(s); err != nil {
				return distrusted{err}
			}
		}
		if trust == nil || len(s.PeerCertificates) == 0 {
			return nil // the function certified later refuses a peer without a certificate
		}
		if err := trust.Check(s.PeerCertificates[0]); err != nil {
			return distrusted{err}
		}
		return nil
	}
	return cfg
}

// track calls abort if the cluster stops accepting the peer's certificate on conn before done is called.
func (ls *Links) track(conn net.Conn, abort func(error)) (done func()) {
	if ls.cfg.Trust == nil {
		return func() {}
	}
	return ls.cfg.Trust.Track(certificateOf(conn), abort)
}

// Certificate returns the certificate with which the peer opened the link, or nil without TLS.
func (l *Link) Certificate() *x509.Certificate { return certificateOf(l.conn) }

func certificateOf(conn net.Conn) *x509.Certificate {
	if t, ok := conn.(*tls.Conn); ok {
		if certs := t.ConnectionState().PeerCertificates; len(certs) > 0 {
			return certs[0]
		}
	}
	return nil
}
