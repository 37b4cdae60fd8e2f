package commands

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
)

// daemonRow is like operationRow, for a route that needs a daemon. Its request holds keys or data, so a function sends it.
type daemonRow struct {
	pattern string
	line    string
	send    func(*daemonScene) error
	refusal string // a part of the text; "" if the operation succeeds
	unseen  bool
}

var daemonRows = []daemonRow{
	{pattern: "POST /v1/import", line: "volume import $TMP/disk.raw new $ADMIN", send: (*daemonScene).importDisk},
	{pattern: "POST /v1/reconnect", unseen: true, send: func(d *daemonScene) error {
		return d.post("/v1/reconnect", client.ReconnectRequest{Volume: "vol0"})
	}},
	{pattern: "POST /v1/expect", line: "volume expect vol0 $ADMIN", unseen: true, send: func(d *daemonScene) error {
		return d.post("/v1/expect", client.ExpectRequest{Volume: "vol0"})
	}},
	{pattern: "POST /v1/certificates/{server}/install", line: "cert renew a --valid 100d --dir $PKI $ADMIN", send: func(d *daemonScene) error {
		return d.post("/v1/certificates/a/install", d.sign(100))
	}},
	{pattern: "POST /v1/certificate/install", send: func(d *daemonScene) error { return d.post("/v1/certificate/install", d.sign(200)) }},
	{pattern: "POST /v1/invite", line: "server invite a $NEW --valid 1h --dir $PKI $ADMIN", refusal: "there is a server a",
		send: func(d *daemonScene) error { return d.invite("a") }},
	{pattern: "POST /v1/invite", line: "server invite b $NEW --valid 1h --dir $PKI $ADMIN", unseen: true, // the next row needs its token
		send: func(d *daemonScene) error { return d.invite("b") }},
	{pattern: "POST /v1/join", line: "join $PEERS $TOKEN --dir $TMP/first", send: (*daemonScene).join},
	{pattern: "POST /v1/join", line: "join $PEERS $TOKEN --dir $TMP/second", send: (*daemonScene).join, refusal: "works once"},
}

func compareDaemonRows(t *testing.T) {
	if testing.Short() {
		t.Skip("starts two daemons")
	}
	newcomer, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer newcomer.Close()
	var want, got []effect
	t.Run(byRequest.name, func(t *testing.T) { want = newDaemonScene(t, newcomer.Addr()).perform(false) })
	t.Run(byTerminal.name, func(t *testing.T) { got = newDaemonScene(t, newcomer.Addr()).perform(true) })
	for i := range min(len(got), len(want)) {
		for _, difference := range got[i].differencesFrom(want[i]) {
			t.Errorf("`%s`\ndiffers from %s\nin %s", daemonRows[i].line, daemonRows[i].pattern, difference)
		}
	}
}

// daemonScene is a single server with certificates, on real sockets.
type daemonScene struct {
	*testing.T
	admin  *client.Client
	socket string
	values map[string]string // of the variables in lines
	cursor string            // of the audit trail
}

var importedDisk = bytes.Repeat([]byte{0xeb, 0, 1, 2}, 1<<18)

func newDaemonScene(t *testing.T, newcomer net.Addr) *daemonScene {
	pki := makePKI(t, "lab", "--for-server", "a=127.0.0.1")
	peers, socket := commandServerWithSocket(t, pki, "lab")
	d := &daemonScene{T: t, admin: client.New(client.Addr("unix:" + socket)), socket: socket,
		values: map[string]string{"TMP": t.TempDir(), "PKI": pki, "PEERS": peers, "NEW": newcomer.String(), "ADMIN": "--admin unix:" + socket}}
	t.Cleanup(func() { d.admin.Close() })
	d.must(os.WriteFile(filepath.Join(d.values["TMP"], "disk.raw"), importedDisk, 0o600))
	return d
}

func (d *daemonScene) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d *daemonScene) perform(typed bool) (effects []effect) {
	for _, row := range daemonRows {
		before := d.facts()
		var err error
		if typed && row.line != "" {
			err = d.typeLine(row.line)
		} else {
			err = row.send(d)
		}
		e := effect{changes: changedFacts(before, d.facts()), entries: d.newEntries(row.pattern)}
		outcome := client.OutcomeDone
		if err != nil {
			e.failure = &client.CommandError{Text: asFailure(err).Err.Error(), Code: codeOf(err)}
			outcome = client.OutcomeRefused
		}
		audited := row.pattern != "POST "+client.ReconnectPath
		switch {
		case (err != nil) != (row.refusal != "") || !strings.Contains(fmt.Sprint(err), row.refusal):
			d.Fatalf("%s: got %v, want the refusal %q", row.pattern, err, row.refusal)
		case (len(e.changes) > 0) != (err == nil && !row.unseen):
			d.Errorf("%s is %s, and changes %q", row.pattern, outcome, e.changes)
		case audited != (len(e.entries) > 0), slices.ContainsFunc(e.entries, func(entry client.AuditEntry) bool { return entry.Outcome != outcome }):
			d.Errorf("%s is %s, and leaves the audit entries %q", row.pattern, outcome, entryTexts(e.entries))
		}
		effects = append(effects, e)
	}
	return effects
}

func (d *daemonScene) facts() map[string]string {
	st, err := d.admin.Status(d.Context())
	d.must(err)
	members, err := d.admin.Membership(d.Context())
	d.must(err)
	facts := map[string]string{"servers": fmt.Sprint(members)}
	for _, v := range st.Volumes {
		facts["size of "+v.Name] = fmt.Sprint(v.SizeBytes)
	}
	for _, c := range st.Certificates {
		facts["certificate of "+c.Name] = time.Until(c.Ends).Round(24 * time.Hour).String()
	}
	return facts
}

// newEntries returns the route's audit entries since the last call.
func (d *daemonScene) newEntries(pattern string) []client.AuditEntry {
	routes := declaredRoutes()
	name := routes[slices.IndexFunc(routes, func(rt operation.Route) bool { return rt.Pattern == pattern })].Name
	trail, err := d.admin.Audit(d.Context(), client.AuditQuery{After: d.cursor})
	d.must(err)
	d.cursor = trail.Cursor
	return slices.DeleteFunc(append(trail.Entries, trail.Unfinished...), func(e client.AuditEntry) bool { return e.Command != name })
}

func (d *daemonScene) typeLine(line string) error {
	status, stdout, stderr := runHere(d.T, strings.Fields(os.Expand(line, func(name string) string { return d.values[name] }))...)
	if status != 0 {
		return &client.CommandError{Text: stdout + stderr, Code: errorCodes[status]}
	}
	if words := strings.Fields(stdout); strings.HasPrefix(line, "server invite") {
		d.values["TOKEN"] = words[len(words)-1]
	}
	return nil
}

func (d *daemonScene) post(path string, request any) error { return d.send("POST "+path, request) }

func (d *daemonScene) send(route string, request any) error {
	body, err := json.Marshal(request)
	d.must(err)
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", d.socket)
	}}
	resp, err := transport.RoundTrip(bareRequest(d.T, route+" "+string(body)))
	d.must(err)
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	failure := new(client.CommandError)
	return cmp.Or[error](json.NewDecoder(resp.Body).Decode(failure), failure)
}

func (d *daemonScene) importDisk() error {
	size := int64(len(importedDisk))
	partial, err := d.admin.Create(d.Context(), "new.partial", client.CreateRequest{SizeBytes: size})
	d.must(err)
	r, err := d.admin.ImportReserving(d.Context(), "new.partial", partial.UUID, size, func(put func(int64, []byte) error) error { return put(0, importedDisk) })
	if err != nil {
		return err
	}
	if r.WrittenBytes != size {
		d.Errorf("the import has written %d bytes, want %d", r.WrittenBytes, size)
	}
	return d.send("PATCH /v1/volumes/new.partial", client.VolumeResource{Name: "new"})
}

// sign returns a new certificate for the server.
func (d *daemonScene) sign(days int) client.SignedCertificate {
	ca, err := cert.OpenCA(filepath.Join(d.values["PKI"], "ca", "ca-cert.pem"), filepath.Join(d.values["PKI"], "ca", "ca-key.pem"))
	d.must(err)
	q, err := d.admin.RequestCertificate(d.Context(), "a")
	d.must(err)
	applicant, err := cert.CheckRequest(&q, []*x509.Certificate{ca.Cert}, "lab", "a")
	d.must(err)
	signed, err := ca.Renew(applicant, time.Duration(days)*24*time.Hour)
	d.must(err)
	return signed
}

func (d *daemonScene) invite(server string) error {
	invited, err := setup.Invite(d.Context(), d.admin, setup.Invitation{Dir: d.values["PKI"], Server: server, Addr: client.Addr(d.values["NEW"]), Valid: time.Hour})
	if err == nil {
		d.values["TOKEN"] = invited.Token.Text()
	}
	return err
}

func (d *daemonScene) join() error {
	token, err := client.ParseJoinToken(d.values["TOKEN"])
	d.must(err)
	_, err = client.Join(d.Context(), client.Addr(d.values["PEERS"]), token)
	return err
}
