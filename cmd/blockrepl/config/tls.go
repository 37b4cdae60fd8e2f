package config

import (
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: hostRules. Does: checks that peers and clients will accept this server's certificate; a valid
// file may belong to another server. Goes to: check, startup and reload.

// Load reads the key files. It returns nil if TLS is off.
func (c *NBDTLS) Load() (*cert.Keys, error) {
	if c.Mode == "off" {
		return nil, nil
	}
	return loadKeys("nbd_tls", c.Cert, c.Key, c.CA)
}

// Load reads the key files. It returns nil if no certificate is configured.
func (c *PeerTLS) Load() (*cert.Keys, error) {
	if c.Cert == "" {
		return nil, nil
	}
	return loadKeys("peer_tls", c.Cert, c.Key, c.CA)
}

func loadKeys(section, certFile, keyFile, caFile string) (*cert.Keys, error) {
	k, err := cert.LoadKeys(certFile, keyFile, caFile)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", section, err)
	}
	return k, nil
}

// activeKeys returns the keys that a server with this configuration uses, after any renewal. Unreadable ones are
// nil; findKeyFiles reports them.
func (c *Config) activeKeys() (peers, clients *cert.Keys) {
	renewal, _ := cert.LoadRenewal(c.Data) // the server also continues without it
	peers, _ = c.PeerTLS.Load()
	clients, _ = c.NBDTLS.Load()
	return peers.With(renewal), clients.With(renewal)
}

// findPeerIdentity reports a certificate that peers would reject. findExpired checks its validity period.
func findPeerIdentity(s *checker, p *problems) {
	c, _ := s.activeKeys()
	if c == nil {
		return
	}
	chain := c.Chain
	advice := fmt.Sprintf("no other server accepts the certificate. It must name URI:%s and DNS:%s, and be signed by a CA in %s; `blockrepl cert create` makes one",
		cert.IdentityURI(s.Cluster, client.HolderServer, s.ID), s.ID, c.CAFile)
	leaf := chain[0]
	id, err := cert.VerifyDaemon(chain, c.Roots(), s.Cluster, time.Now())
	if expired(err) { // expiry masks all other errors
		id, err = cert.VerifyDaemon(chain, c.Roots(), s.Cluster, cert.MidValidity(leaf))
	}
	switch {
	case expired(err):
	case fault.Is[x509.UnknownAuthorityError](err) && s.usesImage != nil: // an unknown CA is normal during a CA rotation, so allow a reload; startup logs it
	case err != nil:
		p.addf("peer_tls: cert %s: %w; %s", c.CertFile, err, advice)
	case id != s.ID:
		p.addf("peer_tls: cert %s is that of server %s, and this is %s; %s", c.CertFile, id, s.ID, advice)
	case leaf.VerifyHostname(s.ID) != nil:
		p.addf("peer_tls: cert %s lacks the name DNS:%s; %s", c.CertFile, s.ID, advice)
	}
}

// expired reports whether err was caused by a certificate that has expired or is not yet valid.
func expired(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired
}
