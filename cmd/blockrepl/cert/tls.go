package cert

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// ServerFiles are the names below a directory that `blockrepl cert` made.
func ServerFiles(dir string) (cert, key, ca string) {
	return filepath.Join(dir, "server-cert.pem"), filepath.Join(dir, "server-key.pem"), filepath.Join(dir, "ca-cert.pem")
}

// NBDTLS makes the configuration for NBD clients, nil when TLS is off.
func NBDTLS(certFile, keyFile, caFile string) (*tls.Config, error) {
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("nbd_tls: %w", err)
	}
	// Not all clients know TLS 1.3: nbd-client does not offer it unless it is told to.
	cfg := &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12}
	if caFile != "" {
		if cfg.ClientCAs, err = LoadRoots(caFile); err != nil {
			return nil, fmt.Errorf("nbd_tls: %w", err)
		}
		cfg.ClientAuth = tls.RequireAndVerifyClientCert
		cfg.VerifyConnection = func(s tls.ConnectionState) error {
			if holder := client.HolderOf(s.PeerCertificates[0]); holder.Role == client.HolderAdmin || holder.Role == client.HolderView {
				return fmt.Errorf("certificate %q is for commands, and opens no volume", holder.Name)
			}
			return nil
		}
	}
	return cfg, nil
}

// PeerTLS makes the configuration for both ends of links between servers, nil
// when there is none. Both ends must show a certificate of the CA that names a
// server of this cluster: hosts may move and clients have certificates of the
// same CA, so neither host names nor the CA alone are asked.
func PeerTLS(certFile, keyFile, caFile, cluster string) (*tls.Config, error) {
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("peer_tls: %w", err)
	}
	roots, err := LoadRoots(caFile)
	if err != nil {
		return nil, fmt.Errorf("peer_tls: %w", err)
	}
	cfg := &tls.Config{
		Certificates: []tls.Certificate{pair},
		MinVersion:   tls.VersionTLS13,
		ClientAuth:   tls.RequireAnyClientCert,
		// Verification is not skipped, it is done below, the same way on both ends.
		InsecureSkipVerify: true,
		RootCAs:            roots,
		Time:               time.Now,
	}
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		_, err := VerifyPeer(s.PeerCertificates, roots, cluster, cfg.Time())
		return err
	}
	return cfg, nil
}

// VerifyPeer checks the chain, at the given time, and gives the id of the server that it
// names.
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

// verifyChain checks the chain, whoever it belongs to.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool, now time.Time) error {
	if len(chain) == 0 {
		return errors.New("the peer shows no certificate")
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if err != nil {
		return fmt.Errorf("certificate of peer %q: %w", chain[0].Subject.CommonName, err)
	}
	return nil
}

func LoadRoots(path string) (*x509.CertPool, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("ca %s: no certificate in it", path)
	}
	return pool, nil
}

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

// MidValidity is a time at which the certificate is valid.
func MidValidity(c *x509.Certificate) time.Time {
	return c.NotBefore.Add(c.NotAfter.Sub(c.NotBefore) / 2)
}
