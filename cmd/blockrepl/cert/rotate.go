package cert

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Rotating lends one tls.Config for good, behind which certificate and
// authorities can be exchanged: each handshake takes those of its moment, and what
// is established does not notice.
type Rotating struct {
	cur atomic.Pointer[tls.Config] // of peerTLS
}

func NewRotating(cfg *tls.Config) *Rotating {
	r := new(Rotating)
	r.cur.Store(cfg)
	return r
}

func (r *Rotating) Set(cfg *tls.Config) { r.cur.Store(cfg) }

// Roots returns the CAs that are currently trusted.
func (r *Rotating) Roots() *x509.CertPool { return r.cur.Load().RootCAs }

// Config is for both ends of a link; clones of it rotate too.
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

// commandTLS is peerTLS for connections that bring commands. Of whoever has a certificate of the CA the door
// behind it says what he may do (remote.go).
func commandTLS(peers *tls.Config) *tls.Config {
	cfg := peers.Clone()
	cfg.NextProtos, cfg.SessionTicketsDisabled = []string{client.AdminProtocol}, true
	cfg.VerifyConnection = func(s tls.ConnectionState) error { return verifyChain(s.PeerCertificates, cfg.RootCAs, cfg.Time()) }
	return cfg
}

// joinTLS is peerTLS for a server that is about to join: it has no certificate, and knows the CA by its
// fingerprint alone, so that the CA's certificate is shown, too. An invitation says what it may do.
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
