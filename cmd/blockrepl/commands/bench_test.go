package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// shortBench bounds the loads by their requests, because no time passes in a bubble while a load runs.
const shortBench = "bench --size 2MiB --requests 8"

// divertedOperator lets a test see each request first. If divert returns true, it has answered the request itself.
type divertedOperator struct {
	operator
	divert func(http.ResponseWriter, *http.Request) bool
}

func (d divertedOperator) RoundTrip(r *http.Request) (*http.Response, error) {
	rec := httptest.NewRecorder()
	if d.divert(rec, r) {
		return rec.Result(), nil
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return d.operator.RoundTrip(r)
}

// bench runs shortBench with --json, and checks that the run has left no scratch volume.
func (d divertedOperator) bench(ctx context.Context, wantStatus int) (report benchReport, stderr string) {
	d.T.Helper()
	var out, errs bytes.Buffer
	env := Env{Stdout: &out, Stderr: &errs, Transport: func(client.Addr) http.RoundTripper { return d }}
	if got := Run(ctx, strings.Fields(shortBench+" --servers a,b,c --json"), env); got != wantStatus {
		d.T.Fatalf("exit %d, want %d:\n%s%s", got, wantStatus, &out, &errs)
	}
	if err := json.Unmarshal(out.Bytes(), &report); err != nil && out.Len() > 0 {
		d.T.Fatal(err)
	}
	d.settle()
	if list := d.do("volume list --json", 0, "vol0"); strings.Contains(list, client.ScratchPrefix) {
		d.T.Errorf("a scratch volume is left:\n%s", list)
	}
	return report, errs.String()
}

func TestBenchMeasuresEverythingAndLeavesNothing(t *testing.T) {
	atCluster(t, func(o operator) {
		o.settle()
		before := o.Vol(0).State().Committed
		slow := func(_ http.ResponseWriter, r *http.Request) bool {
			if strings.HasSuffix(r.URL.Path, "/bench") {
				o.settle() // time for a backup, if the scratch volume had one
			}
			return false
		}
		report, stderr := divertedOperator{o, slow}.bench(o.T.Context(), 0)
		if len(report.Disks) != 6 || len(report.Links) != 3 || len(report.Loads) != 5 || report.LoadsAt != "a" || !report.AtMaster {
			t.Errorf("want 6 disks, 3 links and 5 loads at the master a: %+v", report)
		}
		for _, l := range report.Loads {
			if l.Count != 8 {
				t.Errorf("%s: %d requests, want 8", l.Name, l.Count)
			}
		}
		if !strings.Contains(stderr, "under full load") {
			t.Errorf("no warning of the load: %s", stderr)
		}
		if after := o.Vol(0).State().Committed; after != before {
			t.Errorf("vol0 went from record %d to %d", before, after)
		}
		if list := o.do("backup list", 0, ""); strings.Contains(list, client.ScratchPrefix) {
			t.Errorf("the scratch volume has a backup:\n%s", list)
		}
	})
}

func TestBenchDeletesItsVolumeAfterTrouble(t *testing.T) {
	isLoad := func(r *http.Request) bool {
		return strings.Contains(r.URL.Path, "/volumes/") && strings.HasSuffix(r.URL.Path, "/bench")
	}
	atCluster(t, func(o operator) {
		ctx, pressCtrlC := context.WithCancel(o.T.Context())
		defer pressCtrlC()
		_, stderr := divertedOperator{o, func(_ http.ResponseWriter, r *http.Request) bool {
			if isLoad(r) {
				pressCtrlC()
			}
			return false
		}}.bench(ctx, term.ExitError)
		if !strings.Contains(stderr, "interrupted; the scratch volume is deleted") {
			t.Errorf("after Ctrl-C: %s", stderr)
		}

		report, _ := divertedOperator{o, func(w http.ResponseWriter, r *http.Request) bool {
			if isLoad(r) {
				http.Error(w, `{"error":"the disk is on fire","code":"refused"}`, http.StatusConflict)
			}
			return isLoad(r)
		}}.bench(o.T.Context(), term.ExitError)
		if len(report.Disks) != 6 || len(report.Missing) != 1 || !strings.Contains(report.Missing[0], "on fire") {
			t.Errorf("after a failed load: %+v", report)
		}
	})
}

func TestBenchNamesWhatAServerCannotMeasure(t *testing.T) {
	atCluster(t, func(o operator) {
		report, _ := divertedOperator{o, func(w http.ResponseWriter, r *http.Request) bool {
			refuses := r.URL.Path == "/v1/servers/a/bench"
			if refuses {
				http.Error(w, `{"error":"not now","code":"refused"}`, http.StatusConflict)
			}
			return refuses
		}}.bench(o.T.Context(), term.ExitError)
		if len(report.Missing) != 1 || !strings.Contains(report.Missing[0], "server a") || !strings.Contains(report.Missing[0], "not now") {
			t.Errorf("missing: %q", report.Missing)
		}
		if len(report.Disks) != 4 || len(report.Links) != 3 || len(report.Loads) != 5 || report.LoadsAt != "b" || report.AtMaster {
			t.Errorf("want 4 disks, 3 links and 5 loads at the slave b: %+v", report)
		}
	})
}

func TestBenchSparesOtherVolumesAndNamesLeftovers(t *testing.T) {
	atCluster(t, func(o operator) {
		ctx, admin := o.T.Context(), o.Operator(0)
		load := client.BenchLoad{Write: true, BlockBytes: 4096, Depth: 1, SpanBytes: 4096, Seconds: 1, Requests: 1}
		for _, tt := range []struct{ name, label, refusal string }{
			{"bench-results", "", "not a scratch volume"},
			{"renamed", client.ScratchLabel, "not a scratch volume"},
			{"bench-0badcafe", client.ScratchLabel, "span_bytes"}, // as a killed run leaves it
		} {
			if _, err := admin.Create(ctx, tt.name, client.CreateRequest{SizeBytes: 1 << 20, Label: tt.label}); err != nil {
				t.Fatal(err)
			}
			if tt.refusal == "span_bytes" {
				load.SpanBytes = 2 << 20
			}
			if _, err := admin.BenchVolume(ctx, tt.name, load); !client.IsRefusal(err) || !strings.Contains(err.Error(), tt.refusal) {
				t.Errorf("a load on %s: %v, want a refusal with %q", tt.name, err, tt.refusal)
			}
		}
		tooManyLinks := client.BenchServerRequest{Links: strings.Fields(strings.Repeat("b ", 257))}
		if _, err := admin.BenchServer(ctx, tooManyLinks); err == nil || !strings.Contains(err.Error(), "at most 256") {
			t.Errorf("a request for 257 links: %v, want a refusal", err)
		}
		out := o.do(shortBench, 0, "blockrepl volume remove bench-0badcafe --yes")
		if strings.Contains(out, "bench-results") || strings.Contains(out, "renamed") {
			t.Errorf("a user's volume is taken for a scratch volume:\n%s", out)
		}
		o.do("volume remove bench-0badcafe --yes", 0, "")
		o.do(shortBench, 0, "blockrepl volume remove bench-0badcafe~")
		o.do("bench --size 60TiB", term.ExitRefused, "create the scratch volume bench-")
		o.do("bench --time 1h", term.ExitUsage, "--time")
		o.do("bench --requests 0", term.ExitUsage, "--requests")
	})
}
