package web

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// operator is a browser at the admin address of a fake cluster.
type operator struct {
	*fakeCluster
	t     *testing.T
	pages http.Handler
	// report answers dry runs. result answers commands, after a delay.
	report, result any
	delay          time.Duration

	mu  sync.Mutex
	ran []string // the bodies of the commands, without dry runs
}

func asOperator(t *testing.T, test func(t *testing.T, o *operator)) {
	synctest.Test(t, func(t *testing.T) {
		o := &operator{fakeCluster: unhealthy(), t: t}
		o.api = func(r *http.Request) any {
			if r.Method == http.MethodGet {
				return nil
			}
			body, _ := io.ReadAll(r.Body)
			if strings.Contains(string(body), `"dry_run":true`) || r.URL.Query().Has("dry_run") {
				return answerWith(o.report)
			}
			if r.Method != http.MethodPost { // a resource has a part of the request in its path and its query
				r.URL.RawQuery = regexp.MustCompile(`&?uuid=[^&]*`).ReplaceAllString(r.URL.RawQuery, "")
				body = bytes.TrimSpace(fmt.Appendf(nil, "%s %s %s", r.Method, r.URL.RequestURI(), body))
			}
			o.mu.Lock()
			o.ran = append(o.ran, string(body))
			o.mu.Unlock()
			time.Sleep(o.delay)
			return answerWith(o.result)
		}
		o.pages = New(o.fakeCluster)
		test(t, o)
	})
}

// answerWith returns the answer in which a server sends a report.
func answerWith(report any) any {
	switch r := report.(type) {
	case client.RollbackReport:
		return client.VolumeJob{Done: true, Rollback: &r}
	case client.CreateReport:
		return client.VolumeResource{Created: &r}
	case client.SnapshotReport:
		return r.Snapshot
	}
	return report
}

// send makes a request that the browser abandons as soon as it has the response.
func (o *operator) send(method, query, body string, edits ...func(*http.Request)) *httptest.ResponseRecorder {
	ctx, cancel := context.WithCancel(context.WithValue(o.t.Context(), http.LocalAddrContextKey, &net.UnixAddr{Name: "/run/a b.sock"}))
	defer cancel()
	r := httptest.NewRequestWithContext(access.With(ctx, atAdmin), method, "http://localhost:10811/"+query, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Origin", "http://localhost:10811")
	for _, edit := range edits {
		edit(r)
	}
	w := httptest.NewRecorder()
	o.pages.ServeHTTP(w, r)
	return w
}

// preview returns the address of the new task.
func (o *operator) preview(form string) string {
	o.t.Helper()
	w := o.send("POST", "", form)
	wantPage(o.t, w, http.StatusSeeOther)
	return w.Header().Get("Location")
}

func (o *operator) wantRan(bodies ...string) {
	o.t.Helper()
	if synctest.Wait(); !slices.Equal(o.ran, bodies) {
		o.t.Errorf("ran %q, want %q", o.ran, bodies)
	}
}

const snapshotForm = "do=snapshot&volume=fine&name=monday"

func TestOnlyTheOperatorsOwnFormRunsACommand(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		task := o.preview(snapshotForm)
		header := func(name, value string) func(*http.Request) {
			return func(r *http.Request) { r.Header.Set(name, value) }
		}
		host := func(name string) func(*http.Request) {
			return func(r *http.Request) { r.Host = name; r.Header.Set("Origin", "http://"+name) }
		}
		metrics := func(r *http.Request) { *r = *r.WithContext(access.With(t.Context(), atMetrics)) }
		for _, edit := range []func(*http.Request){
			metrics, host("rebind.example:10811"), host("localhost.example"), host("blockrepl:10811"), header("Sec-Fetch-Site", "same-site"),
			header("Origin", ""), header("Origin", "null"), header("Origin", "http://other.example"), header("Origin", "http://localhost:10812"),
		} {
			wantPage(t, o.send("POST", "", snapshotForm, edit), 403)
			wantPage(t, o.send("POST", task, "", edit), 403)
		}
		wantPage(t, o.send("GET", task, "", metrics), 403)
		wantPage(t, o.send("POST", "?job=guess", ""), 404)
		wantPage(t, o.send("PUT", task, ""), 405)
		wantPage(t, o.send("GET", "?do=promote&volume=fine&server=a&accept-loss=on", ""), 200, "! checked>")
		if csp := o.send("GET", task, "").Header().Get("Content-Security-Policy"); !strings.Contains(csp, "form-action 'self'; frame-ancestors 'none'") {
			t.Errorf("policy %q", csp)
		}
		o.wantRan()
		for range 2 {
			wantPage(t, o.send("POST", task, "name=other", host("[::1]:10811")), 303)
		}
		o.wantRan(`PUT /v1/volumes/fine/snapshots/monday {}`)
	})
}

func TestRollbackNeedsTheNameAndKeepsThePreviewedMoment(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		o.report = client.RollbackReport{To: client.Snapshot{Name: "41", Seq: 41}, Attached: []string{evil}, Short: map[string]int64{"a": 1024}}
		const form = "do=rollback&volume=fine&at=-15m"
		wantPage(t, o.send("POST", o.preview(form), "confirm=fine"), 422, "Clients are attached", "only 1 KiB", "!<img", `!id="run"`)
		task := o.preview(form + "&disconnect=on")
		wantPage(t, o.send("POST", task, "confirm=other"), 422, "blockrepl snapshot rollback fine@41 --disconnect --admin &#39;unix:/run/a b.sock&#39;")
		o.wantRan()
		o.send("POST", task, "confirm=fine")
		o.wantRan(`{"to":"41","dry_run":false,"disconnect":true,"to_seq":41}`)
	})
}

func TestRiskyPromotionNeedsTheNameAndReportsALateRefusal(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		o.report, o.result = client.PromoteReport{Allowed: true, MissingFirst: 4, MissingLast: 9, MissingBytes: 1}, client.PromoteReport{Reason: "a is back"}
		task := o.preview("do=promote&volume=fine&server=c&accept-loss=on")
		wantPage(t, o.send("POST", task, ""), 422, "Records 4 to 9", "promote fine --accept-loss --server c")
		o.send("POST", task, "confirm=fine")
		wantPage(t, o.send("GET", task, ""), 200, "a is back", "!>done<")
	})
}

func TestScheduleNamesTheSnapshotsThatItRemoves(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		commands := o.api
		o.api = func(r *http.Request) any {
			if r.Method == http.MethodPatch && !r.URL.Query().Has("accept_loss") {
				return &client.CommandError{Text: "refused", Code: client.CodeRefused, Loss: "the scheduled snapshot daily.20260101-000000"}
			}
			return commands(r)
		}
		o.result = client.SetReport{Volume: "fine", Settings: &client.Settings{Snapshots: "daily:1"}}
		wantPage(t, o.send("POST", "", "do=schedule&volume=fine&bookmarks=yearly:1"), 422, "is not a period")
		task := o.preview("do=schedule&volume=fine&bookmarks=daily:1")
		wantPage(t, o.send("POST", task, ""), 422, "daily.20260101-000000", "blockrepl volume set fine ", "snapshots=daily:1")
		o.send("POST", task, "confirm=fine")
		o.wantRan(`PATCH /v1/volumes/fine?accept_loss {"bookmarks":"daily:1"}`)
		wantPage(t, o.send("GET", task, ""), 200, "has <code>snapshots daily:1</code> now")
	})
}

func TestFormsOfferEveryOptionAndWarnOfSlips(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		for query, selected := range map[string]option.Filter{"?do=create": option.Any, "?do=clone&volume=fine": option.Except(option.Image), "?do=set&volume=fine": option.Settable} {
			for _, name := range option.Names(selected) {
				wantPage(t, o.send("GET", query, ""), 200, `name="`+name+`"`)
			}
		}
		o.report, o.result = client.CreateReport{}, client.CreateReport{}
		task := o.preview("do=create&name=new&size=1G&iops=2k&scrub_every=1m&history=1w&shared=yes&label=")
		wantPage(t, o.send("GET", task, ""), 200, "scrub_every=1m is read as 1 minute", "--history 7d --scrub-every 1m --iops 2000 --shared ")
		o.send("POST", task, "")
		o.wantRan(`PUT /v1/volumes/new {"size_bytes":1073741824,"history_seconds":604800,"shared":true,"iops":2000,"scrub_every_seconds":60}`)
		wantPage(t, o.send("POST", "", "do=set&volume=fine&iops="), 422, "at least one option")
	})
}

func TestOutdatedPreviewIsRejected(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		task := o.preview(snapshotForm)
		time.Sleep(previewLife + time.Second)
		wantPage(t, o.send("POST", task, ""), 422, "out of date")
		task = o.preview(snapshotForm)
		o.status.ClusterVolumes[0].UUID = "a new volume of that name"
		time.Sleep(pollEvery)
		wantPage(t, o.send("POST", task, ""), 422, "out of date")
		o.wantRan()
	})
}

func TestLongCommandsOutliveTheBrowserAndAreBounded(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		const form = "do=clone&volume=fine&at=monday&name=test"
		o.delay, o.result = time.Hour, client.CloneReport{Volume: "test"}
		short, long := o.preview(snapshotForm), ""
		o.send("POST", short, "")
		time.Sleep(commandWait)
		wantPage(t, o.send("GET", short, ""), 200, "may still take effect")
		for range runningMax {
			long = o.preview(form)
			wantPage(t, o.send("POST", long, ""), 303)
		}
		for range tasksMax {
			wantPage(t, o.send("POST", o.preview(form), ""), 422, "running already")
		}
		wantPage(t, o.send("GET", short, ""), 404)
		wantPage(t, o.send("GET", long, ""), 200, ">running<", "data-live")
		time.Sleep(time.Hour)
		wantPage(t, o.send("GET", long, ""), 200, "<b>test</b> is ready")
	})
}

func TestBadInputReturnsToTheForm(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		o.report = &client.CommandError{Text: `json: unknown field "dry_run"`, Code: client.CodeBadRequest}
		for form, want := range map[string]string{
			"do=create&name=--force&size=1G":    "begin with a letter",
			"do=create&name=v&size=512":         "want 1 MiB to 64 TiB",
			"do=create&name=v&size=1G&copies=0": "want a number",
			"do=grow&volume=fine&size=%2B1G":    "type the whole size",
			"do=rollback&volume=fine":           "want the name of a snapshot",
			snapshotForm + "&expire=long":       `value="long"`,
			snapshotForm:                        "older version",
		} {
			wantPage(t, o.send("POST", "", form), 422, want)
		}
		for form, status := range map[string]int{"do=remove": 404, "do=drain&server=x": 404, "do=grow": 404, strings.Repeat("x", formMax+1): 400} {
			wantPage(t, o.send("POST", "", form), status)
		}
		o.wantRan()
		o.api = func(*http.Request) any { panic("a bug") }
		wantPage(t, o.send("POST", "", snapshotForm), 422, "a bug")
	})
}

func TestRefusalNamesFieldsInPlaceOfFlags(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		release := client.AdviceStep{Operation: "snapshot release", Arguments: []string{"fine@monday"}}
		o.report = &client.CommandError{Code: client.CodeRefused, Steps: &[]client.AdviceStep{release}, Text: "refused: busy; type: " + release.String() +
			"; or add --disconnect; or add --raw; add --at 7 for an older state; or type blockrepl volume remove fine --disconnect"}
		wantPage(t, o.send("POST", "", "do=rollback&volume=fine&at=monday"), 422, "! --",
			"refused: busy; type: <code>blockrepl snapshot release fine@monday</code><button",
			"; or check “Cut off attached clients for good”; set “Snapshot or moment” to 7 for an older state</p>")
	})
}

func TestTypedMomentIsInTheViewersZone(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		const form = "do=restore&source=u1&name=old&zone=Europe/Berlin&at="
		o.report = client.RestoreJob{}
		wantPage(t, o.send("GET", o.preview(form+"1999-12-01T15:04"), ""), 200, "--at 1999-12-01T14:04:00Z")
		wantPage(t, o.send("POST", "", form+"1999-10-31T02:30"), 422, "comes twice")
		wantPage(t, o.send("POST", "", form+"1999-02-30T15:04"), 422, `value="1999-02-30T15:04"`)
	})
}

func TestDisplayedCommandIsQuotedForTheShell(t *testing.T) {
	args := []string{"-c", "", "a b", "it's", `"$HOME"`, "`echo x`", "*", "~", "a;b", "{a,b}", `\`, "#", "vol0@41"}
	line := (&input{target: []string{"--admin", "[::1]:10811"}}).command("server drain", args...)
	out, err := exec.Command("sh", "-c", `blockrepl() { printf '%s|' "$@"; }; `+line).Output()
	if want := "server|drain|--admin|[::1]:10811|--|" + strings.Join(args, "|") + "|"; err != nil || string(out) != want {
		t.Errorf("%s: got %s, %v, want %s", line, out, err, want)
	}
}

func TestEachButtonShowsItsCommandAndSendsItsRequest(t *testing.T) {
	held := client.SnapshotReport{Snapshot: client.Snapshot{Name: "monday"}}
	cordoned := client.CordonReport{Servers: []client.ServerCordon{{Server: "c"}}}
	for _, c := range []struct {
		form, command, body string
		report              any
		dangerous           bool
	}{
		{"do=remove&volume=fine&disconnect=on", "volume remove fine --disconnect", `DELETE /v1/volumes/fine?disconnect`, client.RemoveReport{KeptSeconds: 60}, true},
		{"do=grow&volume=fine&size=1G&ignore-space=on&no-majority=on", "volume resize fine 1G --ignore-space --no-majority", `PATCH /v1/volumes/fine?ignore_space&no_majority {"size_bytes":1073741824}`, client.ResizeReport{}, false},
		{"do=admit&volume=fine&client=vm1", "volume admit fine vm1", `{"client":"vm1"}`, client.AdmitReport{WasBarred: true}, true},
		{"do=undelete&removed=old.1234", "volume undelete old.1234", `{}`, client.RestoreReport{Volume: "old"}, false},
		{"do=hold&volume=fine&snapshot=monday", "snapshot hold fine@monday", `PATCH /v1/volumes/fine/snapshots/monday {"held":true}`, held, false},
		{"do=release&volume=fine&snapshot=monday", "snapshot release fine@monday", `PATCH /v1/volumes/fine/snapshots/monday {"held":false}`, held, false},
		{"do=remove-snapshot&volume=fine&snapshot=monday", "snapshot remove fine@monday", `DELETE /v1/volumes/fine/snapshots/monday`, held, true},
		{"do=limit&volume=fine&iops=2k", "volume set fine iops=2000", `PATCH /v1/volumes/fine {"iops":2000}`, client.SetReport{}, false},
		{"do=drain-disk&server=c&disk=ssd", "disk drain c/ssd --no-wait", `{"server":"c","disk":"ssd"}`, client.MoveReport{}, false},
		{"do=undrain-disk&server=c&disk=ssd", "disk undrain c/ssd", `{"server":"c","disk":"ssd","undo":true}`, client.MoveReport{}, false},
		{"do=undrain&server=c", "server undrain c", `{"server":"c","undo":true}`, client.MoveReport{}, false},
		{"do=cordon&server=c&maintenance=4h", "server cordon c --maintenance 4h", `{"servers":["c"],"maintenance_seconds":14400}`, cordoned, false},
		{"do=uncordon&server=c", "server uncordon c", `{"servers":["c"],"undo":true,"undrain":true}`, cordoned, false},
	} {
		asOperator(t, func(t *testing.T, o *operator) {
			o.report, o.result = c.report, c.report
			task := o.preview(c.form)
			wantPage(t, o.send("GET", task, ""), 200, "blockrepl "+c.command+" --admin", " would ")
			if c.dangerous {
				wantPage(t, o.send("POST", task, ""), 422, "Type fine to confirm")
			}
			o.wantRan()
			o.send("POST", task, "confirm=fine")
			o.wantRan(c.body)
			wantPage(t, o.send("GET", task, ""), 200, ">done<")
		})
	}
}
