package commands

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// commandLog notes the commands that reach a server.
type commandLog struct {
	operator
	verbs   []string
	answers bytes.Buffer
}

func (l *commandLog) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		return l.operator.RoundTrip(r)
	}
	l.verbs = append(l.verbs, path.Base(r.URL.Path))
	answer, err := l.operator.RoundTrip(r)
	if err == nil {
		answer.Body = struct {
			io.Reader
			io.Closer
		}{io.TeeReader(answer.Body, &l.answers), answer.Body}
	}
	return answer, err
}

func TestRestoreAndDrillAreOneRequest(t *testing.T) {
	afterLoss(t, func(o operator, _ *dataReads, content string) {
		const name = "new"
		log := &commandLog{operator: o}
		run := func(line string) string {
			var out bytes.Buffer
			env := Env{Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return log }}
			if code := Run(o.T.Context(), strings.Fields(line), env); code != 0 {
				o.T.Fatalf("%s: exit %d:\n%s", line, code, &out)
			}
			return out.String()
		}
		wantAll(o.T, run("backup restore "+name+" --ignore-space --source db"), name+" holds what it held")
		wantAll(o.T, log.answers.String(), name+".partial was created with") // the command shows this remark only on a terminal
		o.want(name, 0, content)
		o.do("backup wait "+name+" --timeout 5m", 0, "can be restored")
		wantAll(o.T, run("backup drill "+name+" --dry-run"), "would be restored into a scratch volume")
		if !slices.Equal(log.verbs, []string{"restore-backup", "drills"}) {
			o.T.Errorf("the commands have sent %q", log.verbs)
		}
	})
}

func TestArchiveSettingIsAResource(t *testing.T) {
	inSettingLab(t, func(l *settingLab) {
		ctx, a := l.T.Context(), l.Operator(1)
		refused := func(want client.Cause) func(any, error) {
			return func(_ any, err error) {
				l.T.Helper()
				if client.CauseOf(err) != want || !client.IsRefusal(err) {
					l.T.Fatalf("got %v with the cause %q, want %q", err, client.CauseOf(err), want)
				}
			}
		}
		with := func(key, value string) client.ArchiveSpec {
			return client.ArchiveSpec{Values: map[string]string{key: value}}
		}
		safe, accept := client.ArchiveFlags{}, client.ArchiveFlags{AcceptConsequences: true}
		one := with("url", "file:///one")
		refused(client.CauseNotFound)(a.GetArchive(ctx))
		refused(client.CauseNotFound)(a.PatchArchive(ctx, one, safe))
		refused(client.CauseInvalid)(a.PutArchive(ctx, with("every", "7s"), safe))
		l.Must(a.PutArchive(ctx, one, client.ArchiveFlags{DryRun: true}))
		l.wantArchive("", 0, 1, 2)

		first, err := a.PutArchive(ctx, one, safe)
		l.Must(nil, err)
		for _, method := range []string{http.MethodPatch, http.MethodPut} {
			read, written := httptest.NewRecorder(), httptest.NewRecorder()
			api := servertest.APIOf(l.Servers[1])
			api.ServeHTTP(read, httptest.NewRequestWithContext(ctx, http.MethodGet, client.ArchiveSettingPath, nil))
			api.ServeHTTP(written, httptest.NewRequestWithContext(ctx, method, client.ArchiveSettingPath, read.Body))
			if stored := backupmeta.ArchiveIn(l.Servers[1].Directory().Metadata()).Values; written.Code != http.StatusOK || len(stored) != 1 {
				l.T.Fatalf("%s of what GET gave has stored %v: %s", method, stored, written.Body)
			}
		}
		if got, err := a.PatchArchive(ctx, with("every", "7s"), safe); err != nil || got.Values["every"] != "7s" || got.Values["url"] != "file:///one" {
			l.T.Fatalf("after PATCH: %v, %v", got.Values, err)
		}
		if _, err := a.PatchArchive(ctx, client.ArchiveSpec{Version: &first.Version}, safe); !client.IsRefusal(err) {
			l.T.Fatalf("a change of an outdated version: %v", err)
		}
		if got, err := a.PutArchive(ctx, one, safe); err != nil || got.Values["every"] != first.Values["every"] {
			l.T.Fatalf("after PUT: %v, %v", got.Values, err)
		}
		l.files.Store("b/k1", 0)
		refused(client.CauseArchive)(a.PatchArchive(ctx, with("key", "/k1"), accept))
		refused(client.CauseNeedsOverride)(a.PatchArchive(ctx, with("url", "file:///two"), safe))
		refused(client.CauseNeedsOverride)(a.DeleteArchive(ctx, safe))
		l.wantArchive("file:///one", 0, 1, 2)
		l.Must(a.DeleteArchive(ctx, accept))
		l.wantArchive("", 0, 1, 2)
		refused(client.CauseNotFound)(a.DeleteArchive(ctx, accept))

		l.Kill(0)
		l.Kill(2)
		l.settle()
		refused(client.CauseUnavailable)(a.GetArchive(ctx))
		refused(client.CauseUnavailable)(a.DeleteArchive(ctx, accept))
	})
}

func TestAuditNamesTheBackupThatWasRestored(t *testing.T) {
	atCluster(t, func(o operator) {
		o.Connect(0, "first").Write(0, []byte("data"))
		o.do("backup wait vol0", 0, "")
		o.do("backup restore plain --source vol0", 0, "")
		o.do("backup restore whole --source vol0 --with-snapshots", 0, "")
		o.settle()
		for _, name := range []string{"plain", "whole"} {
			o.do("audit "+name, 0, "source_uuid="+o.Servers[0].Volume("vol0").UUID().String())
		}
	})
}

func TestAttendedRestoreRefusesWhatOnlyAJobDoes(t *testing.T) {
	atCluster(t, func(o operator) {
		for _, q := range []client.RestoreJobRequest{
			{Patterns: []string{"*"}}, {Cluster: "other"}, {SourceUUID: "x"}, {Volume: "x"}, {WithSnapshots: true}, {VolumesOnly: true}, {NoMajority: true},
		} {
			_, err := o.Operator(0).RestoreBackup(o.T.Context(), "new", q, func(client.RestoreUpdate) {})
			if codeOf(err) != client.CodeBadRequest {
				o.T.Errorf("%+v: %v", q, err)
			}
		}
	})
}

// brokenStream answers with lines, and then hangs or closes the connection. Without lines it answers nothing.
type brokenStream struct {
	lines string
	hangs bool
}

func (s brokenStream) RoundTrip(r *http.Request) (*http.Response, error) {
	if s.lines == "" {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	if r.Method == http.MethodGet {
		return replies{"volumes": {client.VolumeList{}}}.RoundTrip(r)
	}
	rest, end := io.Pipe()
	context.AfterFunc(r.Context(), func() { end.Close() })
	if !s.hangs {
		end.Close()
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(io.MultiReader(strings.NewReader(s.lines), rest))}, nil
}

func TestRestoreWithoutALastLineClaimsOnlyWhatItKnows(t *testing.T) {
	const filling = `{"filling":"db.partial"}`
	for name, c := range map[string]struct {
		stream brokenStream
		status int
		text   string
	}{
		"the server hangs":          {brokenStream{}, term.ExitUnreachable, "look at the server's log"},
		"the server dies":           {brokenStream{lines: filling}, term.ExitUnreachable, unknownOutcomeHint},
		"a timeout during the fill": {brokenStream{filling, true}, term.ExitError, "volume remove db.partial"},
		"a timeout after the fill":  {brokenStream{filling + `{"filled":true}`, true}, term.ExitUnreachable, unknownOutcomeHint},
	} {
		synctest.Test(t, func(t *testing.T) {
			var out bytes.Buffer
			env := Env{Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return c.stream }}
			if got := Run(t.Context(), strings.Fields("backup restore db"), env); got != c.status || !strings.Contains(out.String(), c.text) {
				t.Errorf("%s: got status %d, want %d with %q:\n%s", name, got, c.status, c.text, &out)
			}
		})
	}
}
