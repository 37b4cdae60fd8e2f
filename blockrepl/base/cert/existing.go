package cert

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// Comes from: configured servers that already have certificates. Does: checks that these will work with newly
// issued ones. Goes to: the cert command, which keeps them.

// Existing is a server certificate that is kept instead of reissued.
type Existing struct {
	Path  string // the certificate's directory
	Cert  *x509.Certificate
	hosts []string // the names that clients connect to
}

// CheckExisting loads the requested certificates from dir. It fails if peers would reject one because another
// CA signed it or it names another server.
func CheckExisting(dir, cluster string, there []Request) (kept []Existing, err error) {
	if len(there) == 0 {
		return nil, nil
	}
	caPath := filepath.Join(dir, "ca", "ca-cert.pem")
	roots, err := LoadRoots(caPath)
	if err != nil {
		return nil, term.Usagef("cert: %s exists, and its CA cannot be read: %w; put it back, or name another --dir", filepath.Join(dir, there[0].Dir), err)
	}
	for _, r := range there {
		k := Existing{Path: filepath.Join(dir, r.Dir), hosts: r.Hosts}
		der, err := readPEM(os.ReadFile, filepath.Join(k.Path, r.Role+"-cert.pem"), "CERTIFICATE")
		if err == nil {
			k.Cert, err = x509.ParseCertificate(der)
		}
		if err != nil {
			return nil, term.Usagef("cert: %s exists, and has no certificate: %w; move it away to make a new one", k.Path, err)
		}
		id, err := VerifyPeer([]*x509.Certificate{k.Cert}, roots, cluster, MidValidity(k.Cert))
		if err == nil && id != r.Name {
			err = fmt.Errorf("it is that of server %s", id)
		}
		if err != nil {
			return nil, term.Usagef("cert: %s exists, and other servers would not accept it: %w; move it away to make a new one", k.Path, err)
		}
		kept = append(kept, k)
	}
	return kept, nil
}

// HostWarning returns a message suffix naming the hosts that the certificate does not cover, as after an
// address change, or "".
func (k *Existing) HostWarning() string {
	var hosts []string
	for _, h := range k.hosts {
		if k.Cert.VerifyHostname(h) != nil {
			hosts = append(hosts, h)
		}
	}
	if len(hosts) == 0 {
		return ""
	}
	return fmt.Sprintf("; clients that use %s will not accept it: move it away to make a new one", strings.Join(hosts, " or "))
}
