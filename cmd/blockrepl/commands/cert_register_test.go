package commands

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
)

func init() {
	addLines("cert list --revoked", "cert list", "cert register --dir $TMP/none")
	neverAccepted["cert register"] = "a daemon with TLS"
	daemonRows = slices.Insert(daemonRows, 0, daemonRow{pattern: "POST " + client.IssuedPath, line: "cert register --dir $PKI $ADMIN", unseen: true,
		send: func(d *daemonScene) error {
			chain, err := cert.LoadCertificates(filepath.Join(d.values["PKI"], "server-a", "server-cert.pem"))
			d.must(err)
			return d.post(client.IssuedPath, client.RegisterRequest{Certificate: chain[0].Raw})
		}})
}

// typed runs a line as it is, checks its exit status, and returns all its output.
func (c *certified) typed(line string, code int, want ...string) string {
	c.t.Helper()
	got, out, errs := runHere(c.t, strings.Fields(line)...)
	if got != code || slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(out+errs, w) }) {
		c.t.Fatalf("%s: exit %d, want %d with %q: %s%s", line, got, code, want, out, errs)
	}
	return out + errs
}

// as returns the flags with which a holder, such as admin-eve, asks server a.
func (c *certified) as(holder string) string {
	return " --host " + c.addrs["a"] + " --certificates " + filepath.Join(c.pki, holder)
}

func (c *certified) create(flags string, want ...string) {
	c.t.Helper()
	c.typed("cert create --dir "+c.pki+" "+flags, term.ExitOK, want...)
}

func TestClusterListsAndRecordsEachCertificateOnce(t *testing.T) {
	c := newCertified(t, "ab", authority.Validity)
	c.create("--for-viewer early --config "+c.adminConfig(), "was not told", "first use")
	c.start("ab")
	c.await("a", "b")
	conn, _ := c.open("a")
	defer conn.Conn.Close()
	const ann = "ann+ops@example.com"
	c.create("--for-operator "+ann+" --project shop"+c.as("admin-eve"), "the cluster lists")
	c.create("--for-viewer wall --config "+c.adminConfig(), "the cluster lists")
	c.typed("audit"+c.as("operator-"+ann), term.ExitOK)
	c.typed("cert list"+c.as("operator-"+ann), term.ExitRefused)
	c.typed("cert register --dir "+c.pki+c.as("view-wall"), term.ExitRefused)
	c.do("a", "cert list --dir "+c.pki, term.ExitOK, "blockrepl cert register")
	c.do("a", "cert register --dry-run --dir "+c.pki, term.ExitOK, "would register view early")
	c.do("a", "cert register --dir "+c.pki, term.ExitOK, "registered view early")
	c.do("b", "cert register --dir "+c.pki, term.ExitOK, "already lists")
	c.do("a", "cert register --dir "+cmdtest.PKI(t, "lab", "admin-stranger"), term.ExitRefused, "does not accept")
	c.create("--cluster other --for-admin guest"+c.as("admin-eve"), "is for cluster other")

	list := strings.Join(strings.Fields(c.do("b", "cert list", term.ExitOK)), " ")
	for _, want := range []string{"db1 client", "eve admin", ann + " operator in shop valid", "wall view valid", "early view valid"} {
		if strings.Count(list, want) != 1 {
			t.Errorf("want %q once in: %s", want, list)
		}
	}
	var got []string
	for _, e := range auditEntries(t, c.do("a", "audit --json", term.ExitOK)) {
		if e.Outcome == client.OutcomeDone {
			got = append(got, fmt.Sprint(e.Command, " ", e.Args["name"], " by ", e.Actor.Kind))
		}
	}
	want := []string{"cert first-use db1 by client", "cert first-use eve by certificate", "cert create " + ann + " by certificate",
		"cert create wall by local", "cert register early by local"}
	if !slices.Equal(got, want) {
		t.Errorf("the trail has %q, want %q", got, want)
	}
}

// adminConfig returns a configuration file that only names the admin address of server a.
func (c *certified) adminConfig() string {
	path := filepath.Join(c.t.TempDir(), "admin.toml")
	c.write(path, fmt.Appendf(nil, "cluster = \"lab\"\nadmin = %q\n", c.servers["a"].admin))
	return path
}

func TestClientOfALimitedDoorIsListed(t *testing.T) {
	c := newCertified(t, "a", authority.Validity)
	c.start("a")
	runUntil(t, "healthy", "volume", "list", "--admin", c.servers["a"].admin)
	w := &reloadable{t: t, dir: t.TempDir()}
	own := cert.ServerRequest("w", "127.0.0.1")
	own.Limit, own.Addr = cert.Limit{Patterns: []string{"vol*"}}, porttest.Reserve(t)
	c.issue(filepath.Join(w.dir, "pki"), own, authority.Validity)
	certFile, key, ca := cert.ServerFiles(filepath.Join(w.dir, "pki"))
	files := fmt.Sprintf("cert = %q\nkey = %q\nca = %q\n", certFile, key, ca)
	w.conf, w.admin = filepath.Join(w.dir, "conf.toml"), "unix:"+filepath.Join(w.dir, "admin")
	c.write(w.conf, fmt.Appendf(nil, "cluster = \"lab\"\nid = \"w\"\ndata = %q\nnbd = [%q]\nadmin = %q\n"+
		"[[server]]\nid = \"a\"\naddr = %q\n[[server]]\nid = \"w\"\naddr = %q\n[peer_tls]\n%s[nbd_tls]\nmode = \"require\"\n%s",
		filepath.Join(w.dir, "data"), "unix:"+filepath.Join(w.dir, "nbd"), w.admin, c.addrs["a"], own.Addr, files, files))
	w.start()
	conn, err := w.dial(c.clientTLS(filepath.Join(c.pki, "client-db1"), client.HolderClient), "vol0")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Conn.Close()
	runUntil(t, "client db1 from door w", "audit", "--admin", c.servers["a"].admin)
}
