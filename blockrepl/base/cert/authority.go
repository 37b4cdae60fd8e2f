package cert

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// backdate is how long before its creation a certificate becomes valid, to allow for clocks that are behind the issuing
// host's.
const backdate = time.Hour

// caPrefix precedes the cluster's name in the subject of its CA.
const caPrefix = "blockrepl CA "

// Authority signs certificates.
type Authority struct {
	Cert    *x509.Certificate
	key     *ecdsa.PrivateKey
	Created bool // newly created rather than loaded
}

// Cluster returns the name of the cluster that the authority was made for. known is false if another tool made the
// authority.
func (ca *Authority) Cluster() (name string, known bool) {
	return strings.CutPrefix(ca.Cert.Subject.CommonName, caPrefix)
}

// IdentityURI returns the URI that identifies a certificate's holder. Peers use it to accept only servers of
// their cluster.
func IdentityURI(cluster, role, name string) *url.URL {
	return client.Holder{Cluster: cluster, Role: role, Name: name}.URL()
}

// OpenOrCreateCA loads the authority in dir, creating it if there is none.
func OpenOrCreateCA(dir, cluster string, valid time.Duration) (*Authority, error) {
	certPath := filepath.Join(dir, "ca-cert.pem")
	keyPath := filepath.Join(dir, "ca-key.pem")
	ca, err := OpenCA(certPath, keyPath)
	if !errors.Is(err, fs.ErrNotExist) {
		return ca, err
	}
	if _, err := os.Lstat(certPath); err == nil {
		return nil, term.Usagef("cert: %s exists, but ca-key.pem is missing beside it: put the key back, or name another --dir", certPath)
	}
	pair, err := NewCA(cluster, valid)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make CA: %w", err)
	}
	if err := pair.write(certPath, keyPath); err != nil {
		return nil, err
	}
	if ca, err = OpenCA(certPath, keyPath); err == nil {
		ca.Created = true
	}
	return ca, err
}

// Pair is a new certificate and its private key.
type Pair struct{ Cert, Key *pem.Block }

// write stores the key first, so that no certificate is left without its key.
func (p Pair) write(certPath, keyPath string) error {
	if err := WritePEM(keyPath, p.Key.Type, p.Key.Bytes, 0o600); err != nil {
		return err
	}
	return WritePEM(certPath, p.Cert.Type, p.Cert.Bytes, 0o644)
}

// NewCA makes an authority, and stores nothing.
func NewCA(cluster string, valid time.Duration) (Pair, error) {
	template := newTemplate(caPrefix+cluster, valid)
	template.IsCA = true
	template.BasicConstraintsValid = true
	template.MaxPathLenZero = true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	return (&Authority{Cert: template}).sign(template)
}

// sign makes a key, and a certificate for it. If the authority has no key yet, the new key signs.
func (ca *Authority) sign(template *x509.Certificate) (Pair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Pair{}, fmt.Errorf("make key of %s: %w", template.Subject.CommonName, err)
	}
	certDER, certErr := x509.CreateCertificate(rand.Reader, template, ca.Cert, key.Public(), cmp.Or(ca.key, key))
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(certErr, keyErr); err != nil {
		return Pair{}, fmt.Errorf("make certificate of %s: %w", template.Subject.CommonName, err)
	}
	return Pair{&pem.Block{Type: "CERTIFICATE", Bytes: certDER}, &pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}}, nil
}

// OpenCA loads an authority and verifies that its key matches its certificate.
func OpenCA(certPath, keyPath string) (*Authority, error) {
	return ReadCA(os.ReadFile, certPath, keyPath)
}

// ReadCA is OpenCA for files that read returns.
func ReadCA(read func(path string) ([]byte, error), certPath, keyPath string) (*Authority, error) {
	certDER, err := readPEM(read, certPath, "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	keyDER, err := readPEM(read, keyPath, "PRIVATE KEY")
	if err != nil {
		return nil, err
	}
	parsed, err := x509.ParseCertificate(certDER)
	if err != nil {
		return nil, fmt.Errorf("CA %s: %w", certPath, err)
	}
	anyKey, err := x509.ParsePKCS8PrivateKey(keyDER)
	if err != nil {
		return nil, fmt.Errorf("CA key %s: %w", keyPath, err)
	}
	key, ok := anyKey.(*ecdsa.PrivateKey)
	if !ok || !parsed.IsCA || !key.PublicKey.Equal(parsed.PublicKey) {
		return nil, fmt.Errorf("CA %s: not a CA certificate with the ECDSA key %s", certPath, keyPath)
	}
	return &Authority{Cert: parsed, key: key}, nil
}

func newTemplate(name string, valid time.Duration) *x509.Certificate {
	now := time.Now()
	return &x509.Certificate{
		SerialNumber: serial.New(now),
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    now.Add(-backdate),
		NotAfter:     now.Add(valid),
	}
}

// NewLeaf makes the certificate that r describes, and stores nothing.
func (ca *Authority) NewLeaf(cluster string, r Request, valid time.Duration) (Pair, error) {
	template := newTemplate(r.Name, valid)
	// Key encipherment is never used, but QEMU before 7.2.22 rejects certificates that do not permit it.
	template.KeyUsage = x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment
	template.URIs = client.Holder{Cluster: cluster, Role: r.Role, Name: r.Name}.URLs(r.Projects)
	// Servers also act as TLS clients when they dial peers.
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	if r.Role == client.HolderServer {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	if !r.Limit.IsZero() {
		r.restrict(template, cluster)
	}
	for _, h := range r.Hosts {
		if ip := net.ParseIP(h); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, h)
		}
	}
	return ca.sign(template)
}

// Issue atomically creates dir with a new certificate, its key and the CA's certificate.
func (ca *Authority) Issue(dir, cluster string, r Request, valid time.Duration) error {
	pair, err := ca.NewLeaf(cluster, r, valid)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return fmt.Errorf("make %s: %w", dir, err)
	}
	temp, err := os.MkdirTemp(filepath.Dir(dir), ".new-")
	if err != nil {
		return fmt.Errorf("make %s: %w", dir, err)
	}
	err = errors.Join(
		WritePEM(filepath.Join(temp, "ca-cert.pem"), "CERTIFICATE", ca.Cert.Raw, 0o644),
		pair.write(filepath.Join(temp, r.filePrefix()+"-cert.pem"), filepath.Join(temp, r.filePrefix()+"-key.pem")))
	if err == nil {
		err = os.Rename(temp, dir)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", dir, err), os.RemoveAll(temp))
	}
	return nil
}

// WritePEM writes one PEM block to a new file and syncs it. It fails if the file exists.
func WritePEM(path, kind string, der []byte, mode os.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	return errors.Join(err, f.Sync(), f.Close())
}

func readPEM(read func(string) ([]byte, error), path, kind string) ([]byte, error) {
	text, err := read(path)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil || block.Type != kind {
		return nil, fmt.Errorf("%s: no PEM block %q in it", path, kind)
	}
	return block.Bytes, nil
}

// Request describes a leaf certificate to issue.
type Request struct {
	Dir   string // the certificate's directory, relative to --dir
	Role  string // such as client.HolderAdmin
	Name  string // server id or client name: the certificate's common name
	Hosts []string
	Limit Limit  // if not zero, a server's request is for a limited door, a proxy that may open only these volumes
	Addr  string // a limited door's address, at which it accepts renewals
	// Projects limits an operator, a viewer or a client to the volumes of these projects.
	Projects []string
	// Listed marks a request that comes from --config; its certificate may already exist. The certificate of a request
	// from a flag must not exist yet.
	Listed bool
}

// filePrefix returns the prefix of the names of the certificate and key files: "server" for a server, and "client" for
// every other holder.
func (r *Request) filePrefix() string {
	if r.Role == client.HolderServer {
		return client.HolderServer
	}
	return client.HolderClient
}

// ServerRequest returns the certificate request for a server that clients reach at hosts. Other servers verify its id
// instead of a host name.
func ServerRequest(id string, hosts ...string) Request {
	return Request{Role: client.HolderServer, Name: id, Hosts: append([]string{id, "localhost", "127.0.0.1", "::1"}, hosts...)}
}
