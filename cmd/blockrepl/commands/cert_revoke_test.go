package commands

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
)

// refuses checks that a server opens no volume with that TLS configuration.
func (c *certified) refuses(at string, cfg *tls.Config, why string) {
	c.t.Helper()
	if _, err := c.servers[at].dial(cfg, "vol0"); err == nil || !strings.Contains(err.Error(), why) {
		c.t.Errorf("server %s: %v, want a refusal with %q", at, err, why)
	}
}

func TestRevokedClientIsClosedAndRefusedEverywhere(t *testing.T) {
	c := newCertified(t, "abc", authority.Validity)
	c.start("abc")
	runUntil(t, "healthy", "volume", "list", "--admin", c.servers["a"].admin) // its table waits for a majority
	c.await("b", "ac")
	c.await("c", "ab")
	c.servers["c"].end()
	dir := filepath.Join(c.pki, "client-db1")
	db1 := c.clientTLS(dir, client.HolderClient)
	db1.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	resumed := false
	db1.VerifyConnection = func(s tls.ConnectionState) error { resumed = s.DidResume; return nil }
	conn, err := c.servers["b"].dial(db1, "vol0")
	if err != nil {
		t.Fatal(err)
	}
	c.do("a", "cert revoke db2 --dir "+c.pki, term.ExitUsage, "db1")
	c.do("a", "cert revoke db1 --dir "+c.pki, term.ExitOK, "revoked all certificates of client, admin, operator or viewer db1", "when they return: c")
	if _, err := conn.Recv(); err == nil || os.IsTimeout(err) {
		t.Errorf("the open connection is not closed: %v", err)
	}
	if c.refuses("b", db1, "is revoked"); !resumed {
		t.Error("the session was not resumed")
	}
	c.start("c")
	c.refuses("c", db1, "is revoked")

	remote := []string{"status", "vol0", "--host", c.addrs["a"], "--certificates", filepath.Join(c.pki, "admin-eve")}
	runUntil(t, "vol0", remote...)
	c.do("b", "cert revoke eve --dir "+t.TempDir(), term.ExitOK)
	runUntil(t, "eve", "cert", "list", "--revoked", "--admin", c.servers["a"].admin)
	c.servers["b"].end()
	c.servers["c"].end()
	c.servers["a"].end()
	c.start("a")
	c.refuses("a", db1, "is revoked")
	if code, _, errs := runHere(t, remote...); code != term.ExitRefused || !strings.Contains(errs, "admin eve is revoked") {
		t.Errorf("a revoked admin: exit %d, %s", code, errs)
	}
	c.do("a", "cert revoke db3 --role client", term.ExitRefused, "start 1 of b, c")
	c.do("a", "cert revoke db3 --role client --no-majority --ignore-clocks", term.ExitOK)
	c.start("b")
	c.await("a", "b") // a admits no certificate without a majority
	c.issue(dir, cert.Request{Role: client.HolderClient, Name: "db1"}, time.Hour)
	c.open("a")
}

func TestLoneServerAdmitsCertificatesOnceTheOthersAreRetired(t *testing.T) {
	c := newCertified(t, "abc", authority.Validity)
	c.start("abc")
	runUntil(t, "healthy", "volume", "list", "--admin", c.servers["a"].admin)
	c.create("--for-viewer wall")
	for _, s := range c.servers {
		s.end()
	}
	c.start("a")
	remote := []string{"volume", "list", "--host", c.addrs["a"], "--certificates", filepath.Join(c.pki, "view-wall")}
	if code, _, errs := runHere(t, remote...); code == 0 || !strings.Contains(errs, "server retire ID --no-majority") {
		t.Fatalf("a viewer at a server that is alone since its start: exit %d, %s", code, errs)
	}
	c.do("a", "volume remove vol0 --no-majority --yes", term.ExitOK)
	c.do("a", "server retire b --no-majority", term.ExitOK)
	c.do("a", "server retire c --no-majority", term.ExitOK)
	if code, _, errs := runHere(t, remote...); code != 0 {
		t.Errorf("after the retirement of the others: exit %d, %s", code, errs)
	}
}

// Bug: the command took the role from an earlier revocation or from a file, and left the person's other roles valid.
func TestRevocationEndsAllRolesOfAPerson(t *testing.T) {
	c := newCertified(t, "a", authority.Validity)
	c.start("a")
	const ann = "ann@example.com"
	c.create("--for-operator " + ann + " --for-viewer " + ann + " --project shop" + c.as("admin-eve"))
	c.do("a", "cert revoke "+ann+" --role operator", term.ExitOK, "stays valid: view "+ann)
	for _, dir := range []string{t.TempDir(), c.pki} {
		unknown := filepath.Join(t.TempDir(), "keys") // neither the cluster nor dir has this certificate
		c.issue(unknown, cert.Request{Role: client.HolderAdmin, Name: ann}, time.Hour)
		c.typed("cert revoke "+ann+" --dir "+dir+c.as("admin-eve"), term.ExitOK)
		c.typed("audit --host "+c.addrs["a"]+" --certificates "+unknown, term.ExitRefused, "is revoked")
		c.typed("audit"+c.as("view-"+ann), term.ExitRefused, "is revoked")
	}
}

func TestRevocationEndsThePersonsInvitations(t *testing.T) {
	c := newCertified(t, "a", authority.Validity)
	c.start("a")
	c.create("--for-admin ann --for-client w" + c.as("admin-eve"))
	invite := func(holder, server, flags string) (join string) {
		words := strings.Fields(c.typed("server invite "+server+" "+porttest.Reserve(t)+flags+" --dir "+c.pki+c.as(holder), term.ExitOK))
		return "join " + c.addrs["a"] + " " + words[len(words)-1] + " --dir " + t.TempDir()
	}
	server, door, ofEve := invite("admin-ann", "d", ""), invite("admin-ann", "v", " --volumes web-*"), invite("admin-eve", "w", " --volumes web-*")
	c.servers["a"].end()
	c.start("a")
	c.do("a", "cert revoke ann --dir "+c.pki, term.ExitOK, "admin ann, until")
	for _, line := range []string{server, server + " --dry-run", door} {
		c.typed(line, term.ExitRefused, "comes from admin ann")
	}
	c.typed(ofEve, term.ExitOK)
	c.do("a", "cert revoke w --role client", term.ExitOK)
	c.do("a", "cert revoke w --dir "+c.pki, term.ExitUsage, "several holders") // the status does not show the stopped door
}

func TestRevocationOfAnAdminEndsTheInvitationsOfLocalUsers(t *testing.T) {
	c := newCertified(t, "a", authority.Validity)
	c.start("a")
	c.create("--for-admin ann --for-client web" + c.as("admin-eve"))
	invite := func() (join string) {
		words := strings.Fields(c.do("a", "server invite w "+porttest.Reserve(t)+" --volumes web-* --dir "+c.pki, term.ExitOK))
		return "join " + c.addrs["a"] + " " + words[len(words)-1] + " --dir " + t.TempDir()
	}
	join := invite()
	c.do("a", "cert revoke web --dir "+c.pki, term.ExitOK)
	c.typed(join+" --dry-run", term.ExitOK)
	c.do("a", "cert revoke ann --dir "+c.pki, term.ExitOK)
	c.typed(join, term.ExitRefused, "may come from ann")
	c.typed(invite(), term.ExitOK)
}

func TestRevocationOfAnUnknownNameWarns(t *testing.T) {
	c := newCertified(t, "a", authority.Validity)
	c.start("a")
	conn, _ := c.open("a")
	defer conn.Conn.Close()
	elsewhere := " --dir " + t.TempDir()
	for _, line := range []string{"db2" + elsewhere, "db2" + elsewhere, "db3 --role client --dir " + c.pki, "z --role server", "eve --role client --dir " + c.pki} {
		if out := c.do("a", "cert revoke "+line, term.ExitOK, "check the name"); strings.Contains(out, "revoked") {
			t.Errorf("%s: %s", line, out)
		}
	}
	c.do("a", "cert revoke db1"+elsewhere, term.ExitOK, "revoked all certificates")
	if err := os.Rename(filepath.Join(c.pki, "admin-eve"), filepath.Join(c.pki, "admin-eve.old")); err != nil {
		t.Fatal(err)
	}
	c.do("a", "cert revoke eve.old --dir "+c.pki, term.ExitUsage, "has no certificate")
	c.do("a", "cert revoke eve --role admin --dir "+c.pki, term.ExitOK, "revoked all certificates of admin eve")
}

func TestRevokedServerStaysOutUntilItHasANewCertificate(t *testing.T) {
	c := newCertified(t, "ab", authority.Validity)
	c.start("ab")
	c.await("a", "b")
	b := c.servers["b"]
	first := c.clientTLS(filepath.Join(b.dir, "pki"), client.HolderServer)
	c.do("a", "cert renew b --dir "+c.pki, term.ExitOK)
	if _, err := c.servers["a"].dial(first, "vol0"); err != nil {
		t.Errorf("a renewal alone voids the configured certificate: %v", err)
	}
	c.create("--for-client b" + c.as("admin-eve"))
	c.do("a", "cert revoke b --older", term.ExitOK)
	runUntil(t, "client b", "cert", "revoke", "b", "--role", "client", "--admin", c.servers["a"].admin) // succeeds once b has linked again
	c.refuses("a", first, "is revoked")
	runUntil(t, "renewed", "cert", "renew", "b", "--dir", c.pki, "--admin", c.servers["a"].admin)

	c.do("a", "cert revoke a", term.ExitRefused, "cannot revoke its own")
	c.do("a", "cert revoke b", term.ExitOK, "server b")
	c.await("a", "")
	c.do("a", "status", term.ExitOK, "the certificate of server b is revoked", "blockrepl cert create --for-server b=HOST")
	b.end()
	b.start()
	runUntil(t, "may be revoked", "status", "--admin", b.admin, "--on", "b")
	c.do("a", "cert renew b --dir "+c.pki, term.ExitError, "is revoked")
	c.do("b", "cert renew a --dir "+c.pki, term.ExitError, "is revoked")
	c.issue(filepath.Join(b.dir, "pki"), cert.ServerRequest("b", "127.0.0.1"), authority.Validity)
	b.reload()
	c.await("a", "b")
}

func TestReplacedServerOpensNoVolume(t *testing.T) {
	c := newCertified(t, "ab", authority.Validity)
	c.start("ab")
	c.await("a", "b")
	runUntil(t, "revoked", "cert", "revoke", "b", "--older", "--admin", c.servers["a"].admin) // succeeds once the certificate of b is known
	b := c.servers["b"]
	old := c.clientTLS(filepath.Join(b.dir, "pki"), client.HolderServer)
	b.end()
	if err := os.RemoveAll(filepath.Join(b.dir, "data")); err != nil {
		t.Fatal(err)
	}
	c.issue(filepath.Join(b.dir, "pki"), cert.ServerRequest("b", "127.0.0.1"), authority.Validity)
	c.start("b")
	runUntil(t, "replaced", "cert", "list", "--revoked", "--admin", c.servers["a"].admin)
	c.refuses("a", old, "another machine has replaced")

	old = c.clientTLS(filepath.Join(b.dir, "pki"), client.HolderServer)
	b.end()
	c.await("a", "")
	line := strings.Fields(c.do("a", "server invite b "+c.addrs["b"]+" --no-majority --dir "+c.pki, term.ExitOK))
	if _, err := c.servers["a"].dial(old, "vol0"); err != nil {
		t.Errorf("an invitation alone voids the certificate: %v", err)
	}
	if code, _, errs := runHere(t, "join", c.addrs["a"], line[len(line)-1], "--dir", t.TempDir()); code != term.ExitOK {
		t.Fatal(errs)
	}
	c.refuses("a", old, "another machine has replaced")
}
