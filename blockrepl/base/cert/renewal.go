package cert

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
)

// Comes from: `cert renew`. Does: keeps the new certificate in the data directory, because the systemd unit lets a
// server write nowhere else. Goes to: Keys, in place of the configured certificate.
//
// One file holds everything, so that a crash cannot separate a certificate from its key. It has these PEM blocks:
//
//	CERTIFICATE           the server's
//	PRIVATE KEY           PKCS #8
//	CERTIFICATE           the CA's
//	BLOCKREPL REPLACES 1  the SHA-256 of the configured certificate; 1 is the version of the format
//
// A renewal replaces only the certificate with that hash. So a certificate that the operator installs later takes
// effect without a further step.

var renewalBlocks = []string{"CERTIFICATE", "PRIVATE KEY", "CERTIFICATE", "BLOCKREPL REPLACES 1"}

// Renewal is a server's renewed certificate with its key.
type Renewal struct {
	Cert     *x509.Certificate
	key      *ecdsa.PrivateKey
	ca       *x509.Certificate
	replaces [sha256.Size]byte
	path     string
}

func renewalPath(data string) string { return filepath.Join(data, "certificate.pem") }

// LoadRenewal reads the renewal in a data directory. It returns nil if there is none.
func LoadRenewal(data string) (*Renewal, error) {
	r := &Renewal{path: renewalPath(data)}
	text, err := os.ReadFile(r.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = r.parse(text)
	}
	if err != nil {
		return nil, fmt.Errorf("read the renewed certificate %s: %w", r.path, err)
	}
	return r, nil
}

func (r *Renewal) parse(text []byte) (err error) {
	var parts [][]byte
	for _, kind := range renewalBlocks {
		var block *pem.Block
		block, text = pem.Decode(text)
		if block == nil || block.Type != kind {
			return fmt.Errorf("the block %q is missing", kind)
		}
		parts = append(parts, block.Bytes)
	}
	certs, err := ParseChain([][]byte{parts[0], parts[2]})
	if err != nil {
		return err
	}
	key, err := x509.ParsePKCS8PrivateKey(parts[1])
	if err != nil {
		return err
	}
	r.Cert = certs[0]
	r.ca = certs[1]
	r.key, _ = key.(*ecdsa.PrivateKey)
	if r.key == nil || !r.key.PublicKey.Equal(r.Cert.PublicKey) || len(parts[3]) != sha256.Size {
		return errors.New("the renewal's key, certificate and checksum do not belong together")
	}
	r.replaces = [sha256.Size]byte(parts[3])
	return r.Cert.CheckSignatureFrom(r.ca)
}

// Save durably replaces the renewal in a data directory.
func (r *Renewal) Save(data string) error {
	key, err := x509.MarshalPKCS8PrivateKey(r.key)
	if err != nil {
		return fmt.Errorf("encode the new key: %w", err)
	}
	var text []byte
	for i, part := range [][]byte{r.Cert.Raw, key, r.ca.Raw, r.replaces[:]} {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: renewalBlocks[i], Bytes: part})...)
	}
	r.path = renewalPath(data)
	return atomicfile.Write(atomicfile.Host{}, r.path, text)
}

// With returns a copy of k with the renewal r applied: its certificate, if r replaces k's configured one, and its CA,
// if that extends a trusted CA. It returns k itself if k or r is nil.
func (k *Keys) With(r *Renewal) *Keys {
	if k == nil || r == nil {
		return k
	}
	out := *k
	out.cas = slices.Clone(k.cas)
	for i, ca := range k.cas {
		if extends(r.ca, ca) {
			out.cas[i] = r.ca
		}
	}
	if r.replaces == k.configured {
		out.Chain = []*x509.Certificate{r.Cert}
		out.CertFile = r.path
		out.Renewed = true
		out.pair = tls.Certificate{Certificate: [][]byte{r.Cert.Raw}, PrivateKey: r.key, Leaf: r.Cert}
	}
	return &out
}

// extends reports whether next is the same CA as old with a later expiry time, and is signed by old's key.
func extends(next, old *x509.Certificate) bool {
	return next.NotAfter.After(old.NotAfter) && bytes.Equal(next.RawSubject, old.RawSubject) &&
		bytes.Equal(next.RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo) && next.CheckSignatureFrom(old) == nil
}
