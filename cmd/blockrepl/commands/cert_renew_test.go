package commands

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// certified is a cluster of server processes that require TLS of peers and clients. Server a has the volume vol0.
type certified struct {
	t       *testing.T
	pki     string // has the CA, client-db1 and admin-eve
	servers map[string]*reloadable
	addrs   map[string]string
	created bool // vol0 has been seen
}

// newCertified prepares a server for each letter of ids, with a certificate that is valid for the given time.
func newCertified(t *testing.T, ids string, valid time.Duration) *certified {
	t.Helper()
	c := &certified{t, cmdtest.PKI(t, "lab", "client-db1", "admin-eve"), map[string]*reloadable{}, map[string]string{}, false}
	tables := "[[volume]]\nname = \"vol0\"\nsize = \"1MiB\"\nservers = [\"a\"]\n"
	for id := range strings.SplitSeq(ids, "") {
		c.addrs[id] = porttest.Reserve(t)
		tables += fmt.Sprintf("[[server]]\nid = %q\naddr = %q\n", id, c.addrs[id])
	}
	for id := range c.addrs {
		s := &reloadable{t: t, dir: t.TempDir()}
		s.conf, s.admin, c.servers[id] = filepath.Join(s.dir, "conf.toml"), "unix:"+filepath.Join(s.dir, "admin"), s
		certFile, key, ca := cert.ServerFiles(filepath.Join(s.dir, "pki"))
		files := fmt.Sprintf("cert = %q\nkey = %q\nca = %q\n", certFile, key, ca)
		c.write(s.conf, fmt.Appendf(nil, "cluster = \"lab\"\nid = %q\ndata = %q\nnbd = [%q]\nadmin = %q\n%s[peer_tls]\n%s[nbd_tls]\nmode = \"require\"\n%[6]s",
			id, filepath.Join(s.dir, "data"), "unix:"+filepath.Join(s.dir, "nbd"), s.admin, tables, files))
		c.issue(filepath.Join(s.dir, "pki"), cert.ServerRequest(id, "127.0.0.1"), valid)
	}
	return c
}

func (c *certified) write(path string, text []byte) {
	c.t.Helper()
	if err := os.WriteFile(path, text, 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// issue replaces dir with a new certificate.
func (c *certified) issue(dir string, r cert.Request, valid time.Duration) {
	c.t.Helper()
	ca, err := cert.OpenOrCreateCA(filepath.Join(c.pki, "ca"), "lab", 0)
	if err == nil {
		err = os.RemoveAll(dir)
	}
	if err == nil {
		err = ca.Issue(dir, "lab", r, valid)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *certified) start(ids string) {
	c.t.Helper()
	for id := range strings.SplitSeq(ids, "") {
		c.servers[id].start()
	}
}

// do runs a command at a server, and checks its exit status and output.
func (c *certified) do(at, line string, code int, want ...string) string {
	c.t.Helper()
	got, out, errs := runHere(c.t, append(strings.Fields(line), "--admin", c.servers[at].admin)...)
	if got != code || slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(out+errs, w) }) {
		c.t.Fatalf("%s at %s: exit %d, want %d with %q: %s%s", line, at, got, code, want, out, errs)
	}
	return out
}

// await waits until the server at has a link to exactly the given others.
func (c *certified) await(at, linked string) {
	c.t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(cmdtest.Timeout / 2); ; <-tick.C {
		st, err := client.New(client.Addr(c.servers[at].admin)).ClusterStatus(c.t.Context(), "")
		var up []string
		for _, s := range st.Servers {
			for _, l := range s.Links {
				if s.Server == at && l.Up {
					up = append(up, l.Server)
				}
			}
		}
		if slices.Sort(up); err == nil && strings.Join(up, "") == linked {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("server %s has links to %v, want %q: %v", at, up, linked, err)
		}
	}
}

// clientTLS returns the configuration of an NBD client with the certificate in dir.
func (c *certified) clientTLS(dir, role string) *tls.Config {
	c.t.Helper()
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, role+"-cert.pem"), filepath.Join(dir, role+"-key.pem"))
	if err != nil {
		c.t.Fatal(err)
	}
	roots, err := cert.LoadRoots(filepath.Join(dir, "ca-cert.pem"))
	if err != nil {
		c.t.Fatal(err)
	}
	return &tls.Config{RootCAs: roots, ServerName: "localhost", Certificates: []tls.Certificate{pair}}
}

// open opens vol0 at a server as db1, and returns the certificate that the server showed.
func (c *certified) open(at string) (conn *nbdtest.Client, shown *x509.Certificate) {
	c.t.Helper()
	if !c.created { // its table waits for a majority of the servers
		runUntil(c.t, "healthy", "volume", "list", "--admin", c.servers[at].admin)
		c.created = true
	}
	cfg := c.clientTLS(filepath.Join(c.pki, "client-db1"), client.HolderClient)
	cfg.VerifyConnection = func(s tls.ConnectionState) error { shown = s.PeerCertificates[0]; return nil }
	conn, err := c.servers[at].dial(cfg, "vol0")
	if err != nil {
		c.t.Fatal(err)
	}
	return conn, shown
}

func (c *certified) get(at, path string) string {
	c.t.Helper()
	body, err := client.New(client.Addr(c.servers[at].admin)).Get(c.t.Context(), path)
	if err != nil {
		c.t.Fatal(err)
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}

func TestRenewalKeepsClientsAndOutlastsACrash(t *testing.T) {
	c := newCertified(t, "abc", 20*24*time.Hour)
	c.start("ab")
	c.await("b", "a")
	runUntil(t, "the certificates of servers a, b end, the first on", "status", "--admin", c.servers["a"].admin)
	conn, old := c.open("b")
	c.do("b", "cert renew --dir "+c.pki, term.ExitError, "renewed until", ": a, b\n", "server c is not renewed", "start the server, then type: blockrepl cert renew c")
	if !canWrite(t, conn) {
		t.Error("the renewal disconnected a client")
	}
	_, renewed := c.open("b")
	if time.Until(renewed.NotAfter) < authority.Validity-time.Hour || slices.Equal(renewed.RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo) {
		t.Errorf("the new certificate ends %v, or has the old key", renewed.NotAfter)
	}
	b := c.servers["b"]
	b.Stop(t, syscall.SIGKILL)
	b.start()
	b.reload()
	c.await("b", "a")
	if _, shown := c.open("b"); !shown.Equal(renewed) {
		t.Error("a restart and a reload undo the renewal")
	}
	if out := c.do("a", "status", term.ExitOK); strings.Contains(out, "certificate") {
		t.Errorf("the status still warns: %s", out)
	}
	c.issue(filepath.Join(b.dir, "pki"), cert.ServerRequest("b", "127.0.0.1"), 48*time.Hour)
	b.reload()
	if _, shown := c.open("b"); time.Until(shown.NotAfter) > 48*time.Hour {
		t.Error("the renewal outranks a certificate that was installed later")
	}
	c.do("a", "cert renew d --dir "+c.pki, term.ExitUsage, `no server "d"`)
	c.do("a", "cert renew a --dir "+cmdtest.PKI(t, "lab"), term.ExitError, "did not sign the server's certificate")
}

func TestExpiredCertificatesAreShownAndRenewedWithoutLinks(t *testing.T) {
	c := newCertified(t, "ab", -time.Minute)
	c.start("ab")
	const advice = "blockrepl cert renew"
	c.do("a", "status --ignore-archive", term.ExitUnhealthy, "a certificate has ended", "the certificate of server a ended on", advice)
	c.do("a", "status --server a", term.ExitUnhealthy, advice)
	var st client.ClusterStatus
	if err := json.Unmarshal([]byte(c.do("a", "status --json", term.ExitUnhealthy)), &st); err != nil || st.Servers[0].Certificates[0].State != client.CertificateEnded {
		t.Errorf("--json: %+v, %v", st.Servers, err)
	}
	runUntil(t, `"certificate-ended"`, "events", "--json", "--admin", c.servers["a"].admin)
	if page := c.get("a", "/"); !strings.Contains(page, "needs you") || !strings.Contains(page, advice) {
		t.Errorf("the page lacks the advice: %s", page)
	}
	check := "check --reload --config " + c.servers["a"].conf
	c.do("a", check, term.ExitUsage, "expired", advice)
	c.do("a", check+" --ignore-ended", term.ExitOK)

	c.do("a", "cert renew --dir "+c.pki, term.ExitOK, ": a, b\n")
	c.await("a", "b")
	c.do("a", check, term.ExitOK)
	runUntil(t, "2 servers", "status", "--admin", c.servers["a"].admin)
}

func TestLimitedDoorThatWasOffUntilItsCertificateExpiredIsRenewed(t *testing.T) {
	c := newCertified(t, "a", authority.Validity)
	c.start("a")
	w, addr := &reloadable{t: t, dir: t.TempDir()}, porttest.Reserve(t)
	line := strings.Fields(c.do("a", "server invite w "+addr+" --volumes web-* --dir "+c.pki, term.ExitOK))
	if code, _, errs := runHere(t, "join", c.addrs["a"], line[len(line)-1], "--dir", t.TempDir()); code != term.ExitOK {
		t.Fatal(errs)
	}
	c.do("a", "cert renew --dir "+c.pki, term.ExitError, "server w is not renewed", "start the door")

	ended, pki := cert.ServerRequest("w", "127.0.0.1"), filepath.Join(w.dir, "pki")
	ended.Limit, ended.Addr = cert.Limit{Patterns: []string{"web-*"}}, addr
	c.issue(pki, ended, -time.Minute)
	certFile, key, ca := cert.ServerFiles(pki)
	w.conf, w.admin = filepath.Join(w.dir, "conf.toml"), "unix:"+filepath.Join(w.dir, "admin")
	c.write(w.conf, fmt.Appendf(nil, "cluster = \"lab\"\nid = \"w\"\ndata = %q\nnbd = [%q]\nadmin = %q\n"+
		"[[server]]\nid = \"a\"\naddr = %q\n[[server]]\nid = \"w\"\naddr = %q\n[peer_tls]\ncert = %q\nkey = %q\nca = %q\n",
		filepath.Join(w.dir, "data"), "unix:"+filepath.Join(w.dir, "nbd"), w.admin, c.addrs["a"], addr, certFile, key, ca))
	w.start()
	c.do("a", "cert renew w --valid 2h --dir "+c.pki, term.ExitOK, ": w\n")
	c.do("a", "status", term.ExitOK, "the certificate of server w ends on")
	if page := c.get("a", "/"); !strings.Contains(page, "the certificate of server w ends on") {
		t.Errorf("the page lacks the door's certificate: %s", page)
	}
	w.end()
	moved := strings.Replace(addr, "127.0.0.1", "127.0.0.2", 1)
	c.write(w.conf, []byte(strings.Replace(string(cmdtest.ReadFile(t, w.conf)), addr, moved, 1)))
	w.start()
	runUntil(t, "renewed until", "cert", "renew", "w", "--dir", c.pki, "--admin", c.servers["a"].admin) // once it has greeted
	c.do("a", "cert revoke w --older --dir "+c.pki, term.ExitOK)
	c.do("a", "cert renew w --dir "+c.pki, term.ExitOK)
	c.do("a", "cert revoke w --dir "+c.pki, term.ExitOK, "server w")
	c.do("a", "cert renew --dir "+c.pki, term.ExitOK, ": a\n")
}

func TestDueCertificateFailsTheStatusButNoWaitForVolumes(t *testing.T) {
	s := statusResponse{}
	s.Servers = []client.ServerStatus{{Server: "a", Certificates: []client.CertificateStatus{{Uses: []string{"peers"}, State: client.CertificateDue}}}}
	if s.exit() == nil {
		t.Error("the exit status is 0")
	}
	if s.ignoreArchive = true; s.exit() != nil {
		t.Error("a rolling restart would wait")
	}
}

// The steps of "If the CA is lost" in docs/security/tls.md.
func TestLostCAIsReplacedWhileServersRun(t *testing.T) {
	c := newCertified(t, "ab", time.Hour)
	c.start("ab")
	c.await("a", "b")
	oldCA := cmdtest.ReadFile(t, filepath.Join(c.pki, "ca", "ca-cert.pem"))
	vm, _ := c.open("b") // it never reads its files again
	c.pki = makePKI(t, "lab", "--for-admin", "eve", "--for-client", "db1")
	const old = "still use the old CA, and may be locked out when they reconnect: db1"
	newCA := cmdtest.ReadFile(t, filepath.Join(c.pki, "ca", "ca-cert.pem"))
	trust := func(id string, cas ...[]byte) {
		c.write(filepath.Join(c.servers[id].dir, "pki", "ca-cert.pem"), slices.Concat(cas...))
		c.servers[id].reload()
	}
	renew := "cert renew --dir " + c.pki + " --old-ca " + filepath.Join(c.servers["a"].dir, "pki", "ca-cert.pem")
	trust("a", oldCA, newCA)
	c.do("a", renew, term.ExitError, "nothing is renewed", "/ca: b")
	trust("b", oldCA, newCA)
	if out := c.do("a", "status --ignore-archive", term.ExitOK); strings.Contains(out, old) {
		t.Errorf("a client that can reconnect is named: %s", out)
	}
	c.do("a", renew, term.ExitOK, ": a, b\n", old)
	trust("a", newCA)
	trust("b", newCA)
	c.do("a", "status --ignore-archive", term.ExitOK, old, "restart")
	vm.Conn.Close()
	c.servers["b"].end()
	c.do("b", "check --config "+c.servers["b"].conf, term.ExitOK)
	c.start("b")
	c.await("b", "a")
	c.open("b")
	if out := c.do("a", "status --ignore-archive", term.ExitOK); strings.Contains(out, old) {
		t.Errorf("a client with the new files is named: %s", out)
	}
}

func TestRenewalExtendsAnExpiredCA(t *testing.T) {
	c := newCertified(t, "ab", time.Hour)
	if err := os.RemoveAll(filepath.Join(c.pki, "ca")); err != nil {
		t.Fatal(err)
	}
	if _, err := cert.OpenOrCreateCA(filepath.Join(c.pki, "ca"), "lab", -time.Minute); err != nil {
		t.Fatal(err)
	}
	for id, s := range c.servers {
		c.issue(filepath.Join(s.dir, "pki"), cert.ServerRequest(id, "127.0.0.1"), authority.Validity)
	}
	c.start("ab")
	c.do("b", "status", term.ExitUnhealthy, `the certificate of the CA "blockrepl CA lab" at server b ended`)
	c.do("b", "cert renew --dir "+c.pki, term.ExitOK, "extended the CA", ": a, b\n")
	c.await("a", "b")
	runUntil(t, "2 servers", "status", "--admin", c.servers["a"].admin)
}
