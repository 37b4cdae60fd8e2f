package cert

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// ServerFiles returns the paths of a server's files in a directory that `blockrepl cert create` created.
func ServerFiles(dir string) (cert, key, ca string) {
	return filepath.Join(dir, "server-cert.pem"), filepath.Join(dir, "server-key.pem"), filepath.Join(dir, "ca-cert.pem")
}

// NBDTLS returns the server's TLS configuration for NBD clients, or nil if k is nil. If k has CAs, clients need a
// certificate from one of them.
func (k *Keys) NBDTLS() *tls.Config {
	if k == nil {
		return nil
	}
	// Allow TLS 1.2, because nbd-client does not offer 1.3 by default.
	cfg := &tls.Config{Certificates: []tls.Certificate{k.pair}, MinVersion: tls.VersionTLS12}
	if len(k.cas) > 0 {
		cfg.ClientCAs = k.Roots()
		cfg.ClientAuth = tls.RequireAndVerifyClientCert
		cfg.VerifyConnection = func(s tls.ConnectionState) error {
			if holder := client.HolderOf(s.PeerCertificates[0]); holder.Role == client.HolderAdmin || holder.Role == client.HolderView {
				return fmt.Errorf("certificate %q is for commands, and opens no volume", holder.Name)
			} else if holder.Role == client.HolderOperator && len(client.ProjectsOf(s.PeerCertificates[0])) == 0 {
				return fmt.Errorf("certificate %q is that of an operator without a project, and opens no volume", holder.Name)
			} else if holder.Role == HolderDoor {
				return fmt.Errorf("certificate %q is that of a limited door (a proxy for some volumes only), and opens no NBD port", holder.Name)
			}
			return nil
		}
	}
	return cfg
}

// PeerTLS returns the configuration for both ends of a peer link. Each end must present a certificate from
// the CA that names a server of this cluster. Host names are not checked, because hosts move, and the CA
// alone is not enough, because it also signs clients.
func (k *Keys) PeerTLS(cluster string) *tls.Config {
	roots := k.Roots()
	cfg := &tls.Config{
		Certificates: []tls.Certificate{k.pair},
		MinVersion:   tls.VersionTLS13,
		ClientAuth:   tls.RequireAnyClientCert,
		// Verification is not skipped: VerifyConnection below does it, in the same way on both ends.
		InsecureSkipVerify: true,
		RootCAs:            roots,
		Time:               time.Now,
	}
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		_, err := VerifyPeer(s.PeerCertificates, roots, cluster, cfg.Time())
		return err
	}
	return cfg
}

// VerifyPeer verifies the chain at the given time and returns the id of the server that it names.
func VerifyPeer(chain []*x509.Certificate, roots *x509.CertPool, cluster string, now time.Time) (id string, err error) {
	if err := verifyChain(chain, roots, now); err != nil {
		return "", err
	}
	leaf := chain[0]
	prefix := IdentityURI(cluster, client.HolderServer, "").String()
	for _, u := range leaf.URIs {
		if id, ok := strings.CutPrefix(u.String(), prefix); ok {
			return id, nil
		}
	}
	return "", fmt.Errorf("certificate %q does not belong to a server of cluster %s", leaf.Subject.CommonName, cluster)
}

// VerifyHolder verifies a certificate of any role against the CAs of all the keys that are not nil. The certificate may
// come from the same intermediate CA as theirs.
func VerifyHolder(c *x509.Certificate, now time.Time, keys ...*Keys) error {
	var cas, intermediates []*x509.Certificate
	for _, k := range keys {
		if k != nil {
			cas = append(cas, k.cas...)
			intermediates = append(intermediates, k.Chain[1:]...)
		}
	}
	_, err := c.Verify(x509.VerifyOptions{Roots: poolOf(cas...), Intermediates: poolOf(intermediates...), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	return err
}

var errNoCertificate = errors.New("the peer shows no certificate")

// verifyChain verifies the chain without checking the holder.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool, now time.Time) error {
	if len(chain) == 0 {
		return errNoCertificate
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: poolOf(chain[1:]...), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if err != nil {
		return fmt.Errorf("certificate of peer %q: %w", chain[0].Subject.CommonName, err)
	}
	return nil
}

// LoadRoots reads a PEM file of CA certificates.
func LoadRoots(path string) (*x509.CertPool, error) {
	cas, err := LoadCertificates(path)
	return poolOf(cas...), err
}

// ParseChain parses a non-empty chain of DER certificates.
func ParseChain(ders [][]byte) ([]*x509.Certificate, error) {
	var chain []*x509.Certificate
	for _, der := range ders {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		chain = append(chain, cert)
	}
	if len(chain) == 0 {
		return nil, errors.New("no certificate in it")
	}
	return chain, nil
}

// MidValidity returns the midpoint of c's validity period, for verification that ignores expiry.
func MidValidity(c *x509.Certificate) time.Time {
	return c.NotBefore.Add(c.NotAfter.Sub(c.NotBefore) / 2)
}
