package cert

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Keys holds what a server needs for one kind of TLS connection. It is immutable. A nil *Keys means no TLS.
type Keys struct {
	Chain            []*x509.Certificate // the server's own certificate first
	CertFile, CAFile string              // the files from which the certificate and the CAs were read
	Renewed          bool                // the certificate comes from a Renewal, not from the configuration

	pair       tls.Certificate
	cas        []*x509.Certificate
	configured [sha256.Size]byte // hash of the certificate that the configuration names
	firstCA    signer            // the CA that signed the certificate that the configuration names
}

// LoadKeys reads a certificate, its key and, unless caFile is "", the trusted CAs.
func LoadKeys(certFile, keyFile, caFile string) (*Keys, error) {
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	k := &Keys{CertFile: certFile, CAFile: caFile, pair: pair, configured: sha256.Sum256(pair.Certificate[0])}
	if k.Chain, err = ParseChain(pair.Certificate); err != nil {
		return nil, fmt.Errorf("cert %s: %w", certFile, err)
	}
	k.firstCA = signerOf(k.Chain[0])
	if caFile != "" {
		k.cas, err = LoadCertificates(caFile)
	}
	return k, err
}

// LoadCertificates reads the certificates in a PEM file. It skips blocks of other kinds.
func LoadCertificates(path string) (cas []*x509.Certificate, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			cas = append(cas, c)
		}
	}
	if len(cas) == 0 {
		return nil, fmt.Errorf("%s: no certificate in it", path)
	}
	return cas, nil
}

func poolOf(certs ...*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool
}

// Roots returns the trusted CAs.
func (k *Keys) Roots() *x509.CertPool { return poolOf(k.cas...) }

// HasCA reports whether ca is among the trusted certificates.
func (k *Keys) HasCA(ca *x509.Certificate) bool { return slices.ContainsFunc(k.cas, ca.Equal) }

// Ends lists the certificates that a server depends on, with their expiry times and their states at now. peers and
// clients are the server's keys for other servers and for NBD clients; either may be nil.
func Ends(peers, clients *Keys, now time.Time) (list []client.CertificateStatus) {
	var seen []*x509.Certificate // seen[i] is the certificate of list[i]
	add := func(use, file string, c *x509.Certificate, ca, spare bool) {
		if i := slices.IndexFunc(seen, c.Equal); i >= 0 {
			list[i].Uses = slices.Compact(append(list[i].Uses, use))
			list[i].Spare = list[i].Spare && spare
			return
		}
		seen = append(seen, c)
		list = append(list, client.CertificateStatus{Name: c.Subject.CommonName, CA: ca, Spare: spare, Uses: []string{use}, File: file, Begins: c.NotBefore, Ends: c.NotAfter})
	}
	for i, k := range []*Keys{peers, clients} {
		if k == nil {
			continue
		}
		use := [...]string{"peers", "nbd"}[i]
		needed := k.neededCA()
		for j, c := range k.Chain {
			if j == 0 || !bytes.Equal(c.RawIssuer, c.RawSubject) { // skip a self-signed root in the chain, because peers ignore it
				add(use, k.CertFile, c, j > 0, false)
			}
		}
		for _, c := range k.cas {
			if c == needed || now.Before(c.NotAfter) { // skip unneeded CAs that have expired, because a bundle may hold very old ones
				add(use, k.CAFile, c, true, c != needed)
			}
		}
	}
	for i := range list {
		list[i].State = list[i].StateAt(now)
	}
	return list
}

// neededCA returns the trusted CA that expires last among those that signed k's certificate. If none signed it, it
// chooses among all trusted CAs.
func (k *Keys) neededCA() *x509.Certificate {
	if len(k.cas) == 0 {
		return nil
	}
	top := k.Chain[len(k.Chain)-1]
	signers := slices.DeleteFunc(slices.Clone(k.cas), func(ca *x509.Certificate) bool {
		return !bytes.Equal(top.RawIssuer, ca.RawSubject) || !bytes.Equal(top.AuthorityKeyId, ca.SubjectKeyId) && top.CheckSignatureFrom(ca) != nil
	})
	if len(signers) == 0 {
		signers = k.cas
	}
	return slices.MaxFunc(signers, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
}
