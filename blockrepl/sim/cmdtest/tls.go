package cmdtest

import (
	"crypto/tls"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
)

// PKI creates a CA and a certificate for each holder, such as "server-a" or "client-db1". It returns their
// directory, laid out as by `blockrepl cert create`.
func PKI(t *testing.T, cluster string, holders ...string) string {
	t.Helper()
	const valid = 5 * 365 * 24 * time.Hour
	dir := t.TempDir()
	ca, err := cert.OpenOrCreateCA(filepath.Join(dir, "ca"), cluster, 2*valid)
	if err != nil {
		t.Fatal(err)
	}
	for _, holder := range holders {
		role, name, _ := strings.Cut(holder, "-")
		r := cert.Request{Role: role, Name: name, Hosts: []string{name, "localhost"}}
		if err := ca.Issue(filepath.Join(dir, holder), cluster, r, valid); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// PeerTLS loads a holder's certificate from a PKI directory as a peer configuration.
func PeerTLS(t *testing.T, dir, role, name, cluster string) *tls.Config {
	t.Helper()
	at := filepath.Join(dir, role+"-"+name)
	keys, err := cert.LoadKeys(filepath.Join(at, role+"-cert.pem"), filepath.Join(at, role+"-key.pem"), filepath.Join(at, "ca-cert.pem"))
	if err != nil {
		t.Fatal(err)
	}
	return keys.PeerTLS(cluster)
}

// Handshake returns the handshake error of each end. It exchanges a byte, because a TLS 1.3 client sees a
// rejection only on its first read.
func Handshake(t *testing.T, server, client *tls.Config) (serverErr, clientErr error) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	done := make(chan error, 1)
	go func() {
		conn, err := ln.Accept()
		if err == nil {
			defer conn.Close()
			s := tls.Server(conn, server)
			if err = s.Handshake(); err == nil {
				_, err = s.Write([]byte{1})
			}
		}
		done <- err
	}()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c := tls.Client(conn, client)
	clientErr = c.Handshake()
	if clientErr == nil {
		_, clientErr = c.Read(make([]byte, 1))
	}
	conn.Close()
	return <-done, clientErr
}
