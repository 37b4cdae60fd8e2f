package commands

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
)

// authorityOf reads the CA's certificate of a directory that `blockrepl cert create` made.
func authorityOf(t *testing.T, pki string) *x509.Certificate {
	t.Helper()
	block, _ := pem.Decode(cmdtest.ReadFile(t, filepath.Join(pki, "ca", "ca-cert.pem")))
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	return cert
}

// The secret is never sent to a server outside the cluster, even if it presents the right CA's certificate.
func TestTokenIsShownToItsClusterOnly(t *testing.T) {
	ours, foreign := makePKI(t, "lab", "--for-server", "a=h", "--for-client", "db1"), makePKI(t, "lab", "--for-server", "a=h")
	authority := authorityOf(t, ours)
	for _, tt := range []struct{ name, pki, holder, role, want string }{
		{"another CA", foreign, "server-a", client.HolderServer, "not of the cluster that the token is for"},
		{"another CA, and ours shown", foreign, "server-a", client.HolderServer, "unknown authority"},
		{"a client of ours", ours, "client-db1", client.HolderClient, "certificate"},
	} {
		dir := filepath.Join(tt.pki, tt.holder)
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, tt.role+"-cert.pem"), filepath.Join(dir, tt.role+"-key.pem"))
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(tt.want, "not of") {
			pair.Certificate = append(pair.Certificate, authorityOf(t, foreign).Raw)
		} else {
			pair.Certificate = append(pair.Certificate, authority.Raw)
		}
		ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{client.JoinProtocol}})
		if err != nil {
			t.Fatal(err)
		}
		received := make(chan int, 1)
		go func() { // ends with the connection
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			text, _ := io.ReadAll(conn)
			received <- len(text)
		}()
		code, _, errs := runHere(t, "join", ln.Addr().String(), client.NewJoinToken(authority).Text(), "--dir", filepath.Join(t.TempDir(), "etc"))
		if code != term.ExitUnreachable || !strings.Contains(errs, tt.want) {
			t.Errorf("%s: exit %d, %s, want %q", tt.name, code, errs, tt.want)
		}
		if n := <-received; n > 0 {
			t.Errorf("%s: the server heard %d bytes", tt.name, n)
		}
		ln.Close()
	}
}

// A cluster of one server grows without a restart.
func TestServerJoinsASingleServer(t *testing.T) {
	pki, other, dir := makePKI(t, "lab", "--for-server", "a=h"), makePKI(t, "lab", "--for-server", "a=h"), t.TempDir()
	addrs := []string{porttest.Reserve(t), porttest.Reserve(t)}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan int)
	admin := "unix:" + filepath.Join(dir, "admin")
	go func() { // ends with ctx
		ended <- run(ctx, []string{"blockrepl", "serve", "--cluster", "lab", "--id", "a", "--data", filepath.Join(dir, "data"), "--nbd", "unix:" + filepath.Join(dir, "nbd"), "--admin", admin,
			"--peers", addrs[0], "--peer-timeout", "3s", "--volume", "vol0 size=1MiB", "--peer-tls-certificates", filepath.Join(pki, "server-a")}, io.Discard, io.Discard)
	}()
	defer func() { stop(); <-ended }()
	awaitAdmin(t, admin)
	runUntil(t, "healthy", "status", "--admin", admin)
	etc := filepath.Join(dir, "etc")
	do := func(want int, text string, args ...string) string {
		t.Helper()
		code, out, errs := runHere(t, args...)
		if code != want || !strings.Contains(out+errs, text) {
			t.Fatalf("%s: exit %d, want %d with %q: %s%s", args[0], code, want, text, out, errs)
		}
		return out
	}
	do(term.ExitUsage, "name the directory to which it was moved", "server", "invite", "b", addrs[1], "--admin", admin, "--dir", dir)
	do(term.ExitRefused, "name the directory with the cluster's own CA", "server", "invite", "b", addrs[1], "--admin", admin, "--dir", other)
	do(term.ExitRefused, "there is a server a", "server", "invite", "a", addrs[1], "--admin", admin, "--dir", pki)
	do(term.ExitRefused, "others cannot reach server a", "server", "invite", "b", "192.0.2.1", "--admin", admin, "--dir", pki)
	do(term.ExitRefused, "1m to 168h", "server", "invite", "b", addrs[1], "--valid", "1s", "--admin", admin, "--dir", pki)
	do(term.ExitRefused, "there is a server a", "server", "invite", "a", addrs[1], "--admin", admin, "--dir", pki, "--dry-run")
	do(term.ExitOK, "would be invited", "server", "invite", "b", addrs[1], "--admin", admin, "--dir", pki, "--dry-run")
	line := strings.Fields(do(term.ExitOK, "blockrepl join "+addrs[0], "server", "invite", "b", addrs[1], "--admin", admin, "--dir", pki))
	token := line[len(line)-1]
	do(term.ExitUsage, "not a whole token", "join", addrs[0], token[:50], "--dir", etc)
	do(term.ExitUsage, "not a whole token", "join", addrs[0], "b"+token[1:], "--dir", etc)
	do(term.ExitUnreachable, "not of the cluster", "join", addrs[0], client.NewJoinToken(authorityOf(t, other)).Text(), "--dir", etc)
	do(term.ExitRefused, "no invitation with that token", "join", addrs[0], client.NewJoinToken(authorityOf(t, pki)).Text(), "--dir", etc)
	do(term.ExitOK, "the token is still unused", "join", addrs[0], token, "--dir", etc, "--dry-run")
	do(term.ExitOK, "server b of cluster lab", "join", addrs[0], token, "--dir", etc)
	do(term.ExitUsage, "nothing is overwritten", "join", addrs[0], token, "--dir", etc)
	do(term.ExitRefused, "works once", "join", addrs[0], token, "--dir", etc+"2")
	conf := string(cmdtest.ReadFile(t, filepath.Join(etc, "blockrepl.toml")))
	for _, want := range []string{`id      = "b"`, addrs[0], addrs[1], `peer_timeout = "3s"`} {
		if !strings.Contains(conf, want) {
			t.Errorf("the new configuration lacks %s:\n%s", want, conf)
		}
	}
	if strings.Contains(conf, "[[volume]]") {
		t.Errorf("the new configuration has a volume:\n%s", conf)
	}
	runUntil(t, "1 of 2 servers answer", "status", "--admin", admin)
	do(term.ExitRefused, "cannot retire itself", "server", "retire", "a", "--admin", admin)
	do(term.ExitOK, "would be retired", "server", "retire", "b", "--admin", admin, "--dry-run")
	do(term.ExitOK, "out of the cluster", "server", "retire", "b", "--admin", admin)
	runUntil(t, "1 server,", "status", "--admin", admin)
	do(term.ExitError, "no server b", "server", "retire", "b", "--admin", admin)
}
