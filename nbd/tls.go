package nbd

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// TLSMode selects whether TLS is off, optional or required.
type TLSMode int

// The modes; the specification calls them NOTLS, SELECTIVETLS and FORCEDTLS.
const (
	TLSOff     TLSMode = iota // STARTTLS is refused
	TLSAllow                  // the client chooses; Exports may demand TLS by returning ErrTLSRequired
	TLSRequire                // nothing is revealed before STARTTLS, not even which exports there are
)

// tlsSetup is the TLS configuration that one handshake uses throughout.
type tlsSetup struct {
	conf     *tls.Config
	verifies bool // client certificates are verified, so their names may identify clients
}

// serverTLS validates the configuration and defaults MinVersion to TLS 1.2, which the specification requires
// and which is all that nbd-client offers. It returns nil if TLS is off.
func serverTLS(mode TLSMode, conf *tls.Config) (*tlsSetup, error) {
	switch {
	case mode == TLSOff:
		return nil, nil
	case mode != TLSAllow && mode != TLSRequire:
		return nil, fmt.Errorf("tls mode %d: unknown", mode)
	case conf == nil:
		return nil, fmt.Errorf("tls mode %d: no certificate is configured", mode)
	}
	conf = conf.Clone()
	conf.MinVersion = cmp.Or(conf.MinVersion, tls.VersionTLS12)
	setup := &tlsSetup{conf: conf, verifies: conf.ClientAuth >= tls.VerifyClientCertIfGiven}
	verifyQuietly(conf)
	return setup, nil
}

// SetTLS replaces Options.TLS for all later handshakes, so that certificates and CAs can be changed while open
// connections continue. It does not change the TLSMode, and does nothing with TLSOff. If it fails, the old
// configuration stays in use.
func (s *Server) SetTLS(conf *tls.Config) error {
	setup, err := serverTLS(s.tlsMode, conf)
	if err != nil {
		return fmt.Errorf("nbd: set tls: %w", err)
	}
	s.tls.Store(setup)
	return nil
}

// verifyQuietly changes conf to verify client certificates exactly as crypto/tls would, but without sending the list of
// accepted CAs. Given that list, GnuTLS (libnbd and qemu in Debian 12) mismatches the TLS 1.3 key types and presents no
// certificate if its key is RSA.
func verifyQuietly(conf *tls.Config) {
	pool := conf.ClientCAs
	switch {
	case pool == nil:
		return
	case conf.ClientAuth == tls.RequireAndVerifyClientCert:
		conf.ClientAuth = tls.RequireAnyClientCert
	case conf.ClientAuth == tls.VerifyClientCertIfGiven:
		conf.ClientAuth = tls.RequestClientCert
	default:
		return
	}
	conf.ClientCAs = nil
	next := conf.VerifyConnection
	conf.VerifyConnection = func(st tls.ConnectionState) error {
		if len(st.PeerCertificates) > 0 {
			if err := verifyClient(st.PeerCertificates, pool, conf.Time); err != nil {
				return err
			}
		}
		if next != nil {
			return next(st)
		}
		return nil
	}
}

func verifyClient(certs []*x509.Certificate, pool *x509.CertPool, now func() time.Time) error {
	o := x509.VerifyOptions{Roots: pool, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if now != nil {
		o.CurrentTime = now()
	}
	for _, c := range certs[1:] {
		o.Intermediates.AddCert(c)
	}
	if _, err := certs[0].Verify(o); err != nil {
		return fmt.Errorf("verify the certificate of client %q: %w", certs[0].Subject.CommonName, err)
	}
	return nil
}

// optStartTLS switches the connection to TLS.
//
// No plain-text state may carry over (the class of CVE-2021-3716, where options injected in plain text were
// executed as if they had come under TLS): a byte after the option ends the connection, the client's earlier
// negotiation is wiped, and the reader starts with an empty buffer on the TLS stream.
func (c *conn) optStartTLS(data []byte) error {
	setup := c.server.tls.Load()
	switch {
	case len(data) > 0:
		return c.answerOption(proto.OptStartTLS, proto.RepErrInvalid, "the option takes no data")
	case c.client.TLS:
		return c.answerOption(proto.OptStartTLS, proto.RepErrInvalid, "TLS is already in use")
	case setup == nil:
		return c.answerOption(proto.OptStartTLS, proto.RepErrPolicy, "TLS is not configured on this server")
	case c.in.buffered() > 0:
		_ = c.answerOption(proto.OptStartTLS, proto.RepErrInvalid, "there is plain text after the option STARTTLS, where the TLS handshake must begin")
		return fmt.Errorf("starttls: %d bytes in plain text after the option: %w", c.in.buffered(), ErrProtocol)
	}
	if err := c.answerOption(proto.OptStartTLS, proto.RepAck, ""); err != nil {
		return err
	}
	t := tls.Server(c.sock, setup.conf)
	if err := t.HandshakeContext(c.ctx); err != nil {
		return fmt.Errorf("starttls: %w", err)
	}
	c.structured = false
	c.metaSet = nil
	c.metaExport = ""
	c.in.conn = t
	c.client.TLS = true
	if certs := t.ConnectionState().PeerCertificates; setup.verifies && len(certs) > 0 {
		c.client.TLSName = certName(certs)
		c.client.TLSCert = certs[0]
	}
	if c.client.TLSName != "" {
		c.log = c.log.With("name", c.client.TLSName)
	}
	return nil
}

// certName is the identity in a verified client certificate: its common name, else its first DNS name.
func certName(certs []*x509.Certificate) string {
	switch {
	case certs[0].Subject.CommonName != "":
		return certs[0].Subject.CommonName
	case len(certs[0].DNSNames) > 0:
		return certs[0].DNSNames[0]
	}
	return ""
}
