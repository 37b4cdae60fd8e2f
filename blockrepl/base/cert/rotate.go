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
	cluster string
	keys    atomic.Pointer[Keys]
	cur     atomic.Pointer[tls.Config] // the peer configuration built from keys
}

// NewRotating starts with the keys of a server of the cluster.
func NewRotating(k *Keys, cluster string) *Rotating {
	r := &Rotating{cluster: cluster}
	r.Set(k)
	return r
}

// Set makes future handshakes use k. It may run concurrently with handshakes, but not with another call of Set.
func (r *Rotating) Set(k *Keys) {
	r.keys.Store(k)
	r.cur.Store(k.PeerTLS(r.cluster))
}

// Roots returns the CAs that are currently trusted.
func (r *Rotating) Roots() *x509.CertPool { return r.cur.Load().RootCAs }

// RenewTLS returns the configuration for both ends of client.RenewProtocol. It accepts the servers of the cluster, even
// if their certificates have expired.
func (r *Rotating) RenewTLS() *tls.Config {
	k := r.keys.Load()
	cfg := k.PeerTLS(r.cluster)
	cfg.NextProtos = []string{client.RenewProtocol}
	cfg.SessionTicketsDisabled = true
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		_, err := verifyExpired(s.PeerCertificates, k.cas, r.cluster)
		return err
	}
	return cfg
}

// httpProtocol is the ALPN protocol that curl and other HTTP clients ask for. It means the same as client.AdminProtocol.
const httpProtocol = "http/1.1"

// Config returns the TLS configuration for both ends of a link between servers. The configuration and its clones always
// use the keys of the latest Set.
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
			return commandTLS(r.cur.Load(), client.AdminProtocol), nil
		case slices.Contains(hello.SupportedProtos, DoorProtocol):
			return commandTLS(r.cur.Load(), DoorProtocol), nil
		case slices.Contains(hello.SupportedProtos, client.JoinProtocol):
			return joinTLS(r.cur.Load())
		case slices.Contains(hello.SupportedProtos, client.RenewProtocol):
			return r.RenewTLS(), nil
		case slices.Contains(hello.SupportedProtos, httpProtocol):
			return commandTLS(r.cur.Load(), httpProtocol), nil
		}
		return nil, nil
	}
	return cfg
}

// commandTLS adapts the peer configuration for admins and limited doors. It accepts any certificate from the CA;
// daemon/remote.go and package limited authorize the requests.
func commandTLS(peers *tls.Config, protocol string) *tls.Config {
	cfg := peers.Clone()
	cfg.NextProtos = []string{protocol}
	cfg.SessionTicketsDisabled = true
	cfg.VerifyConnection = func(s tls.ConnectionState) error { return verifyChain(s.PeerCertificates, cfg.RootCAs, cfg.Time()) }
	return cfg
}

// joinTLS adapts the peer configuration for a joining server, which has no certificate and is authorized by
// its invitation. That server knows only the CA's fingerprint, so the chain includes the CA.
func joinTLS(peers *tls.Config) (*tls.Config, error) {
	cfg := peers.Clone()
	cfg.NextProtos = []string{client.JoinProtocol}
	cfg.SessionTicketsDisabled = true
	cfg.ClientAuth = tls.NoClientCert
	cfg.VerifyConnection = nil
	chain, err := ParseChain(peers.Certificates[0].Certificate)
	if err != nil {
		return nil, err
	}
	whole, err := chain[0].Verify(x509.VerifyOptions{Roots: peers.RootCAs, Intermediates: poolOf(chain[1:]...), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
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
