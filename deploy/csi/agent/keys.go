package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the Secret with the CA, which the first agent creates. Does: issues the server's certificate at each
// start, when the CA has changed, and long before the certificate expires. Goes to: the server's files. The CA's key
// never reaches a node's disk.

const (
	caFile     = "ca-cert.pem" // also a key of the Secret
	caKeyFile  = "ca-key.pem"
	serverFile = "server.pem" // certificate and key in one file, so that a crash cannot replace only one of them

	year          = 365 * 24 * time.Hour
	caValid       = 100 * year
	serverValid   = 5 * year
	reissueBefore = 4 * year // a certificate is replaced this long before it expires
)

// issued describes the certificate that this process has issued.
type issued struct {
	id   string
	at   netip.Addr
	ca   []byte
	ends time.Time
}

// ensureKeys issues the server's certificate if necessary, and reports whether it did. It creates the CA if the Secret
// is empty.
//
// Each start of the agent issues a new certificate. That also lets a disk return after its server has run without it,
// which revoked the certificate on that disk.
func (a *agent) ensureKeys(ctx context.Context) (changed bool, err error) {
	ca, err := kubeapi.Update(ctx, a.api.Client, a.api.path("secrets", caName), func(data map[string][]byte) (map[string]any, error) {
		if len(data[caFile]) > 0 || len(data[caKeyFile]) > 0 {
			return nil, nil
		}
		return newCA(a.cluster)
	})
	if err != nil || a.issued.id == a.state.ID && a.issued.at == a.at.peers && bytes.Equal(a.issued.ca, ca[caFile]) && time.Until(a.issued.ends) > reissueBefore {
		return false, err
	}
	own, err := issue(ca, a.cluster, cert.ServerRequest(a.state.ID, a.at.peers.String()))
	if err != nil {
		return false, fmt.Errorf("issue a certificate with the Secret %s: %w", caName, err)
	}
	if _, err := a.write(serverFile, own, a.user); err != nil {
		return false, err
	}
	if _, err := a.write(caFile, ca[caFile], a.user); err != nil {
		return false, err
	}
	a.issued = issued{a.state.ID, a.at.peers, ca[caFile], time.Now().Add(serverValid).Round(0)}
	return true, nil
}

// newCA creates a CA, and returns its certificate and key as the data of the Secret. Package cert needs files, so newCA
// uses the pod's temporary directory, which is in memory.
func newCA(cluster string) (map[string]any, error) {
	dir, err := os.MkdirTemp("", "ca")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if _, err := cert.OpenOrCreateCA(dir, cluster, caValid); err != nil {
		return nil, err
	}
	public, err := os.ReadFile(filepath.Join(dir, caFile))
	private, keyErr := os.ReadFile(filepath.Join(dir, caKeyFile))
	return map[string]any{caFile: public, caKeyFile: private}, errors.Join(err, keyErr)
}

// issue has the CA in secret sign a new server certificate, and returns the certificate followed by its private key.
func issue(secret map[string][]byte, cluster string, r cert.Request) ([]byte, error) {
	dir, err := os.MkdirTemp("", "ca")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	for _, name := range []string{caFile, caKeyFile} {
		if err := os.WriteFile(filepath.Join(dir, name), secret[name], 0o600); err != nil {
			return nil, err
		}
	}
	ca, err := cert.OpenCA(filepath.Join(dir, caFile), filepath.Join(dir, caKeyFile))
	if err != nil {
		return nil, err
	}
	if err := ca.Issue(filepath.Join(dir, "server"), cluster, r, serverValid); err != nil {
		return nil, err
	}
	certPath, keyPath, _ := cert.ServerFiles(filepath.Join(dir, "server"))
	public, err := os.ReadFile(certPath)
	private, keyErr := os.ReadFile(keyPath)
	return slices.Concat(public, private), errors.Join(err, keyErr)
}
