package config

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"time"
)

// expirySoon is how far ahead expiry warnings start: enough to renew during working hours, even over
// holidays.
const expirySoon = 30 * 24 * time.Hour

// ExpiryWarnings returns a line for each certificate that has expired or will soon. It skips unreadable
// files, which CheckHost reports.
func (c *Config) ExpiryWarnings(now time.Time) []string {
	var out []string
	seen := map[string]bool{"": true}
	for _, path := range []string{c.NBDTLS.Cert, c.NBDTLS.CA, c.PeerTLS.Cert, c.PeerTLS.CA} {
		if seen[path] {
			continue
		}
		seen[path] = true
		for _, cert := range certificatesIn(path) {
			if cert.NotAfter.Before(now.Add(expirySoon)) {
				out = append(out, fmt.Sprintf("certificate %q in %s expires %s: make a new one with `blockrepl cert`", cert.Subject.CommonName, path,
					cert.NotAfter.UTC().Format("2006-01-02 15:04 MST")))
			}
		}
	}
	return out
}

// certificatesIn returns the certificates in a file, or none if it is unreadable.
func certificatesIn(path string) (certs []*x509.Certificate) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			certs = append(certs, cert)
		}
	}
	return certs
}

// CertificateEnds returns the earliest expiry, including the CA's, for "peers" and "nbd".
func (c *Config) CertificateEnds() map[string]time.Time {
	ends := map[string]time.Time{}
	doors := map[string][]string{"peers": {c.PeerTLS.Cert, c.PeerTLS.CA}}
	if c.NBDTLS.Mode != "off" {
		doors["nbd"] = []string{c.NBDTLS.Cert, c.NBDTLS.CA}
	}
	for service, paths := range doors {
		for _, path := range paths {
			for _, cert := range certificatesIn(path) {
				if end, ok := ends[service]; !ok || cert.NotAfter.Before(end) {
					ends[service] = cert.NotAfter
				}
			}
		}
	}
	return ends
}
