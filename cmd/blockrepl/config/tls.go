package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cert"
)

// Comes from: hostRules. Does: checks that peers and clients will accept this server's certificate; a valid
// file may belong to another server. Goes to: check, startup and reload.

// Load reads the key files. It returns nil if TLS is off.
func (c *NBDTLS) Load() (*tls.Config, error) {
	if c.Mode == "off" {
		return nil, nil
	}
	return cert.NBDTLS(c.Cert, c.Key, c.CA)
}

// Load reads the key files. It returns nil if no certificate is configured.
func (c *PeerTLS) Load(cluster string) (*tls.Config, error) {
	if c.Cert == "" {
		return nil, nil
	}
	return cert.PeerTLS(c.Cert, c.Key, c.CA, cluster)
}

// findPeerIdentity reports a certificate that peers would reject. findExpired checks its validity period.
func findPeerIdentity(s *checker, p *problems) {
	c := &s.PeerTLS
	if c.Cert == "" {
		return
	}
	pair, err := c.Load(s.Cluster)
	if err != nil {
		return // findKeyFiles reports it
	}
	chain, err := cert.ParseChain(pair.Certificates[0].Certificate)
	if err != nil {
		p.addf("peer_tls: cert %s: %w", c.Cert, err)
		return
	}
	advice := fmt.Sprintf("no other server accepts it. It must name URI:%s and DNS:%s, and be signed by a CA in %s; `blockrepl cert` makes one",
		cert.IdentityURI(s.Cluster, client.HolderServer, s.ID), s.ID, c.CA)
	leaf := chain[0]
	id, err := cert.VerifyPeer(chain, pair.RootCAs, s.Cluster, time.Now())
	if expiredCert(err) != nil { // expiry masks all other errors
		id, err = cert.VerifyPeer(chain, pair.RootCAs, s.Cluster, cert.MidValidity(leaf))
	}
	switch {
	case expiredCert(err) != nil:
	case otherCA(err) && s.holds != nil: // expected during a CA rotation, so it must not block a reload; startup logs it
	case err != nil:
		p.addf("peer_tls: cert %s: %w; %s", c.Cert, err, advice)
	case id != s.ID:
		p.addf("peer_tls: cert %s is that of server %s, and this is %s; %s", c.Cert, id, s.ID, advice)
	case leaf.VerifyHostname(s.ID) != nil:
		p.addf("peer_tls: cert %s lacks the name DNS:%s; %s", c.Cert, s.ID, advice)
	}
}

func otherCA(err error) bool {
	_, is := errors.AsType[x509.UnknownAuthorityError](err)
	return is
}

// expiredCert returns the expired or not yet valid certificate that caused err, or nil.
func expiredCert(err error) *x509.Certificate {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return invalid.Cert
	}
	return nil
}

// findExpired reports certificates that are not currently valid. serve still starts, because the clock may be
// wrong and a reload can install new ones.
func findExpired(s *checker, p *problems) {
	now := time.Now()
	if peers, err := s.PeerTLS.Load(s.Cluster); err == nil && peers != nil { // findKeyFiles reports errors
		if chain, err := cert.ParseChain(peers.Certificates[0].Certificate); err == nil {
			_, err = cert.VerifyPeer(chain, peers.RootCAs, s.Cluster, now)
			if c := expiredCert(err); c != nil && c.Equal(chain[0]) {
				p.add(checkValidity(c, s.PeerTLS.Cert, "other server", now))
			} else if c != nil {
				p.add(checkValidity(c, s.PeerTLS.CA, "other server", now))
			}
		}
	}
	if s.NBDTLS.Mode == "off" || s.NBDTLS.Cert == s.PeerTLS.Cert {
		return
	}
	if clients, err := s.NBDTLS.Load(); err == nil {
		if chain, err := cert.ParseChain(clients.Certificates[0].Certificate); err == nil {
			p.add(checkValidity(chain[0], s.NBDTLS.Cert, "client", now))
		}
	}
}

// checkValidity returns an error if c, read from path, is not valid at now.
func checkValidity(c *x509.Certificate, path, subject string, now time.Time) error {
	const form = "2006-01-02 15:04 MST"
	switch {
	case now.After(c.NotAfter):
		return fmt.Errorf("certificate %q in %s expired %s, and no %s accepts it any more: make a new one with `blockrepl cert`, or correct this host's clock", c.Subject.CommonName, path, c.NotAfter.UTC().Format(form), subject)
	case now.Before(c.NotBefore):
		return fmt.Errorf("certificate %q in %s is valid from %s, and no %s accepts it before: correct this host's clock", c.Subject.CommonName, path, c.NotBefore.UTC().Format(form), subject)
	}
	return nil
}
