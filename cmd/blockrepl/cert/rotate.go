package cert

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Rotating provides a long-lived tls.Config whose certificate and CAs can be replaced. Each handshake uses
// the current ones; established connections are unaffected.
type Rotating struct {
	cur atomic.Pointer[tls.Config] // from PeerTLS
}

// NewRotating starts with cfg, which must come from PeerTLS.
func NewRotating(cfg *tls.Config) *Rotating {
	r := new(Rotating)
	r.cur.Store(cfg)
	return r
}

// Set makes future handshakes use cfg. It is safe for concurrent use.
func (r *Rotating) Set(cfg *tls.Config) { r.cur.Store(cfg) }

// Roots returns the CAs that are currently trusted.
func (r *Rotating) Roots() *x509.CertPool { return r.cur.Load().RootCAs }

// Config returns the configuration for both ends of a link. Its clones follow Set too.
func (r *Rotating) Config() *tls.Config {
	cfg := r.cur.Load().Clone()
	cfg.Certificates = nil
	cfg.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return &r.cur.Load().Certificates[0], nil
	}
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &r.cur.Load().Certificates[0], nil
	}
	cfg.VerifyConnection = func(s tls.ConnectionState) error { return r.cur.Load().VerifyConnection(s) }
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		switch {
		case slices.Contains(hello.SupportedProtos, client.AdminProtocol):
			return commandTLS(r.cur.Load()), nil
		case slices.Contains(hello.SupportedProtos, client.JoinProtocol):
			return joinTLS(r.cur.Load())
		}
		return nil, nil
	}
	return cfg
}

// commandTLS adapts the peer configuration for admin connections. It accepts any certificate from the CA;
// daemon/remote.go authorizes the requests.
func commandTLS(peers *tls.Config) *tls.Config {
	cfg := peers.Clone()
	cfg.NextProtos, cfg.SessionTicketsDisabled = []string{client.AdminProtocol}, true
	cfg.VerifyConnection = func(s tls.ConnectionState) error { return verifyChain(s.PeerCertificates, cfg.RootCAs, cfg.Time()) }
	return cfg
}

// joinTLS adapts the peer configuration for a joining server, which has no certificate and is authorized by
// its invitation. That server knows only the CA's fingerprint, so the chain includes the CA.
func joinTLS(peers *tls.Config) (*tls.Config, error) {
	cfg := peers.Clone()
	cfg.NextProtos, cfg.SessionTicketsDisabled = []string{client.JoinProtocol}, true
	cfg.ClientAuth, cfg.VerifyConnection = tls.NoClientCert, nil
	chain, err := ParseChain(peers.Certificates[0].Certificate)
	if err != nil {
		return nil, err
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	whole, err := chain[0].Verify(x509.VerifyOptions{Roots: peers.RootCAs, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if err != nil {
		return nil, err
	}
	own := peers.Certificates[0]
	own.Certificate = nil
	for _, c := range whole[0] {
		own.Certificate = append(own.Certificate, c.Raw)
	}
	cfg.Certificates = []tls.Certificate{own}
	return cfg, nil
}
