package main

import (
	"bytes"
	"context"
	"encoding/pem"
	"fmt"
	"net/netip"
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
		pair, err := cert.NewCA(a.cluster, caValid)
		if err != nil {
			return nil, err
		}
		return map[string]any{caFile: pem.EncodeToMemory(pair.Cert), caKeyFile: pem.EncodeToMemory(pair.Key)}, nil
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

// issue has the CA in secret sign a new server certificate, and returns the certificate followed by its private key.
func issue(secret map[string][]byte, cluster string, r cert.Request) ([]byte, error) {
	ca, err := cert.ReadCA(func(name string) ([]byte, error) { return secret[name], nil }, caFile, caKeyFile)
	if err != nil {
		return nil, err
	}
	pair, err := ca.NewLeaf(cluster, r, serverValid)
	if err != nil {
		return nil, err
	}
	return slices.Concat(pem.EncodeToMemory(pair.Cert), pem.EncodeToMemory(pair.Key)), nil
}
