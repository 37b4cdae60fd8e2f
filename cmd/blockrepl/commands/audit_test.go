package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// typedIn runs a line with ctx, which may carry an identity, and returns its standard output.
func (o operator) typedIn(ctx context.Context, line ...string) string {
	var out bytes.Buffer
	Run(ctx, line, Env{Stdout: &out, Stderr: new(bytes.Buffer), Transport: func(client.Addr) http.RoundTripper { return o }})
	return out.String()
}

func auditEntries(t *testing.T, text string) (list []client.AuditEntry) {
	t.Helper()
	for line := range strings.Lines(text) {
		var e client.AuditEntry
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		list = append(list, e)
	}
	return list
}

func TestAuditSaysWhoDidWhat(t *testing.T) {
	atCluster(t, func(o operator) {
		projects := directory.ProjectList{Version: directory.Ballot{Number: 1}, Projects: []directory.Project{
			{ID: "00000000000000a2", Name: "blog", Patterns: access.Patterns{"blog-*"}}, {ID: "00000000000000a1", Name: "shop", Patterns: access.Patterns{"shop-*"}}}}
		for _, s := range o.Servers {
			o.Must(nil, s.Directory().Put(projects.Entry()))
		}
		ctx := o.T.Context()
		eve := client.OnBehalfOf(access.With(ctx, access.Identity{Kind: access.Certificate, Name: "eve", Role: access.Admin, From: "10.0.0.9:1"}), "docker\x1b[2J")
		tom := access.With(ctx, access.Identity{Kind: access.Certificate, Name: "tom", Role: access.Operator, Projects: []string{"shop"}})
		do := func(ctx context.Context, line string) string {
			time.Sleep(3 * time.Second)
			return o.typedIn(ctx, strings.Fields(line)...)
		}
		do(ctx, "volume create shop-db 1MiB --servers b,c")
		id := o.Servers[1].Volume("shop-db").UUID().String()
		do(eve, "volume resize shop-db 2MiB") // server a forwards it
		do(eve, "volume resize shop-db 3MiB --dry-run")
		do(eve, "volume resize shop-db 1MiB")
		do(ctx, "volume rename shop-db blog-db")
		do(tom, "snapshot create blog-db@x")
		do(ctx, "volume remove blog-db --yes")
		do(ctx, "volume undelete blog-db")
		if text := do(tom, "audit"); text != "" {
			o.T.Errorf("a volume that has left the project still shows:\n%s", text)
		}
		do(ctx, "volume rename blog-db shop-db")
		o.Connect(0, "first").Write(0, []byte("data"))
		o.ConnectAs(0, volume.ClientInfo{Identity: "second", Takeover: true}).Write(0, []byte("data"))

		for _, tt := range []struct {
			ctx        context.Context
			line, want string
		}{
			{ctx, "audit " + id, "root create done shop, eve resize done shop, eve resize refused shop, root rename done shop, tom create refused blog, root remove done blog, root undelete done blog, root rename done blog"},
			{ctx, "audit blog-db", "root create done shop, eve resize done shop, eve resize refused shop, root rename done shop, tom create refused blog, root remove done blog, root undelete done blog, root rename done blog"},
			{ctx, "audit --actor docker --server b", "eve resize done shop, eve resize refused shop"},
			{ctx, "audit --project blog --actor 0 --last 2", "root undelete done blog, root rename done blog"},
			{ctx, "audit --volume vol0", "second takeover done "},
			{ctx, "audit --until 1h", ""},
			{tom, "audit", "root create done shop, eve resize done shop, eve resize refused shop, root rename done shop, root rename done shop"},
			{tom, "audit blog-db", ""},
		} {
			text := do(tt.ctx, tt.line+" --json")
			var got []string
			for _, e := range auditEntries(o.T, text) {
				got = append(got, strings.Join([]string{e.Actor.Name, e.Command[strings.LastIndex(e.Command, " ")+1:], string(e.Outcome), e.Project}, " "))
			}
			if strings.Join(got, ", ") != tt.want || tt.ctx == tom && strings.Contains(text, "blog") {
				o.T.Errorf("%s: got %q, want %q:\n%s", tt.line, got, tt.want, text)
			}
		}
		o.do("audit", 0, `admin eve, for "docker\\x1b[2J" from 10.0.0.9:1  volume resize shop-db size_bytes=2097152: done`)
		o.do("audit --last 501", term.ExitUsage, "1 to 500")
		for _, text := range []string{"is its master (by root (uid 0))", `2 MiB now (by admin eve, for "docker\\x1b[2J")`, "blog-db now (by root (uid 0))", "was removed (by root (uid 0))"} {
			o.do("events", 0, text)
		}
		o.Kill(2)
		o.settle()
		o.do("audit", term.ExitUnhealthy, "the newest entries of server c may be missing")
		if text := o.do("events vol0", 0, ""); strings.Contains(text, "(by ") {
			o.T.Errorf("events that no command has caused name an actor:\n%s", text)
		}
	})
}

func TestAuditWatchContinuesBehindACursor(t *testing.T) {
	atCluster(t, func(o operator) {
		// watch collects at server i, while a snapshot is taken.
		watch := func(i int, after, snapshot string) []client.AuditEntry {
			ctx, cancel := context.WithTimeout(o.T.Context(), 5*time.Second)
			defer cancel()
			time.AfterFunc(2*time.Second, func() { o.try("snapshot create vol0@" + snapshot) })
			return auditEntries(o.T, o.at(i).typedIn(ctx, "audit", "--watch", "--json", "--after", after))
		}
		o.do("snapshot create vol0@one", 0, "")
		list := watch(1, "", "two")
		o.at(2).do("snapshot create vol0@three", 0, "")
		var got []string
		for _, e := range append(list, watch(2, list[len(list)-1].Cursor, "four")...) {
			got = append(got, e.Args["name"])
		}
		if want := []string{"one", "two", "three", "four"}; !slices.Equal(got, want) {
			o.T.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestAuditWatchAsJSONBeginsWithTheLastEntries(t *testing.T) {
	atCluster(t, func(o operator) {
		for _, name := range []string{"one", "two"} {
			o.do("snapshot create vol0@"+name, 0, "")
			o.settle()
		}
		ctx, cancel := context.WithTimeout(o.T.Context(), 5*time.Second)
		defer cancel()
		time.AfterFunc(2*time.Second, func() { o.try("snapshot create vol0@three") })
		list := auditEntries(o.T, o.typedIn(ctx, "audit", "--watch", "--json", "--last", "1"))
		if len(list) != 2 || list[0].Args["name"] != "two" || list[1].Cursor == "" {
			o.T.Fatalf("got %+v, want two, and three with a cursor", list)
		}
		rest := auditEntries(o.T, o.typedIn(o.T.Context(), "audit", "--json", "--after", list[0].Cursor))
		if len(rest) != 1 || rest[0].Args["name"] != "three" {
			o.T.Errorf("after two: got %+v, want three", rest)
		}
	})
}

// refusingLater passes on one request, and refuses all further ones.
type refusingLater struct {
	operator
	requests int
}

func (s *refusingLater) RoundTrip(r *http.Request) (*http.Response, error) {
	s.requests++
	if s.requests == 1 {
		return s.operator.RoundTrip(r)
	}
	rec := httptest.NewRecorder()
	admin.Refuse(rec, "not with this certificate", "")
	return rec.Result(), nil
}

func TestAuditWatchEndsIfItStaysRefused(t *testing.T) {
	atCluster(t, func(o operator) {
		ctx, cancel := context.WithTimeout(o.T.Context(), 2*refusedPollsMax*watchEvery)
		defer cancel()
		var out bytes.Buffer
		server := &refusingLater{operator: o}
		code := Run(ctx, []string{"audit", "--watch"}, Env{Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return server }})
		if code != term.ExitRefused || server.requests != 1+refusedPollsMax {
			o.T.Errorf("exit %d after %d requests:\n%s", code, server.requests, &out)
		}
	})
}

// firstWrite is an output that calls a function at its first write.
type firstWrite struct{ do func() }

func (w *firstWrite) Write(p []byte) (int, error) {
	if do := w.do; do != nil {
		w.do = nil
		do()
	}
	return len(p), nil
}

func TestRevocationEndsAWatchAndIsRecorded(t *testing.T) {
	pki := makePKI(t, "lab", "--for-server", "a=h", "--for-admin", "eve")
	peers, socket := commandServerWithSocket(t, pki, "lab")
	local := func(line ...string) string {
		code, out, errs := runHere(t, append(line, "--admin", "unix:"+socket)...)
		if code != term.ExitOK {
			t.Errorf("%s: exit %d: %s%s", line, code, out, errs)
		}
		return out
	}
	local("snapshot", "create", "vol0@one")
	ctx, cancel := context.WithTimeout(t.Context(), cmdtest.Timeout)
	defer cancel()
	var errs bytes.Buffer
	out := &firstWrite{func() { local("cert", "revoke", "eve", "--dir", pki) }}
	code := run(ctx, []string{"blockrepl", "audit", "--watch", "--host", peers, "--certificates", filepath.Join(pki, "admin-eve")}, out, &errs)
	if code != term.ExitRefused || !strings.Contains(errs.String(), "admin eve is revoked") {
		t.Errorf("the watch ends with %d: %s", code, &errs)
	}
	list := auditEntries(t, local("audit", "--actor", "eve", "--json"))
	if len(list) != 2 || list[0].Command != "cert first-use" || list[1].Outcome != client.OutcomeRefused || !strings.Contains(list[1].Error, "is revoked") {
		t.Errorf("the trail has %+v, want the first use and one refusal", list)
	}
}

func TestStatusNamesATrailThatCannotBeWritten(t *testing.T) {
	_, socket := commandServerWithSocket(t, makePKI(t, "lab", "--for-server", "a=h"), "lab")
	if err := os.WriteFile(filepath.Join(filepath.Dir(socket), "data", "audit"), nil, 0o600); err != nil { // in the place of the directory
		t.Fatal(err)
	}
	if code, _, errs := runHere(t, "snapshot", "create", "vol0@one", "--admin", "unix:"+socket); code != term.ExitOK {
		t.Errorf("a command ends with %d: %s", code, errs)
	}
	runUntil(t, "the audit trail cannot be written", "status", "--admin", "unix:"+socket)
	if code, _, errs := runHere(t, "audit", "--admin", "unix:"+socket); code != term.ExitUnhealthy || !strings.Contains(errs, "cannot write its newest entries") {
		t.Errorf("audit ends with %d: %s", code, errs)
	}
}

func TestAuditNamesTheStartOfARestoreJob(t *testing.T) {
	atCluster(t, func(o operator) {
		o.Connect(0, "first").Write(0, []byte("data"))
		o.do("backup wait vol0", 0, "")
		q := client.RestoreJobRequest{SourceUUID: o.Servers[0].Volume("vol0").UUID().String(), Volume: "copy"}
		job, err := client.NewWithTransport("", o).StartRestoreJob(o.T.Context(), q)
		if err != nil {
			o.T.Fatal(err)
		}
		o.settle()
		o.do("audit copy", 0, "backup restore start copy vol0 job="+job.ID)
	})
}
