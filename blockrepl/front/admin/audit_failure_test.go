package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

func TestFailureInAReportIsTheOutcome(t *testing.T) {
	active := client.Activation{Volume: "a"}
	earlier := client.Activation{Volume: "b", Already: true}
	refused := client.Activation{Volume: "c", Failure: "no", Outcome: client.OutcomeRefused}
	unknown := client.Activation{Volume: "d", Failure: "late", Outcome: client.OutcomeUnknown}
	for want, volumes := range map[client.Outcome][]client.Activation{
		client.OutcomeDone:       {active, earlier},
		client.OutcomeRefused:    {earlier, refused},
		client.OutcomeIncomplete: {active, refused},
		client.OutcomeUnknown:    {refused, unknown},
	} {
		report := client.ActivateReport{Volumes: volumes}
		d := &API{host: &operation.Host{Log: slog.New(slog.DiscardHandler)}}
		route := &operation.Route{Changes: true, Handler: operation.Here("backup activate", func(context.Context, client.ActivateRequest) (client.ActivateReport, error) {
			return report, nil
		})}
		local := &Request{Route: route, input: d.newInput(route, "", nil)}
		d.Serve(httptest.NewRecorder(), httptest.NewRequestWithContext(local.attach(t.Context()), http.MethodPost, "/", nil), route.Handler)
		local.Outcome.Failure = local.input.Failure
		forwarded := &Request{Route: route}
		answer, _ := json.Marshal(report)
		noteForwardedFailure(forwarded, http.StatusOK, answer)
		for name, q := range map[string]*Request{"local": local, "forwarded": forwarded} {
			got := client.OutcomeDone
			if q.Outcome.Failure != nil {
				got = client.OutcomeOf(q.Outcome.Failure)
			}
			if got != want {
				t.Errorf("%s: %+v counts as %s, want %s", name, volumes, got, want)
			}
		}
	}
}

func TestOnlyADrillThatHasPassedIsDone(t *testing.T) {
	if failure := operation.FailureIn(client.DrillReport{Passed: true}, false); failure != nil {
		t.Errorf("a drill that has passed counts as %v", failure)
	}
	for _, report := range []client.DrillReport{{Failure: "a block differs"}, {Passed: true, CleanupError: "the scratch volume stays"}} {
		if failure := operation.FailureIn(report, false); failure == nil || client.OutcomeOf(failure) != client.OutcomeIncomplete {
			t.Errorf("%+v counts as %v, want incomplete", report, failure)
		}
	}
}

// A restore with --server that failed after its first step was recorded as done.
func TestLastLineOfAForwardedStreamIsTheOutcome(t *testing.T) {
	for _, last := range []client.RestoreUpdate{{Report: new(client.RestoreBackupReport)}, {Failure: &client.CommandError{Text: "no chunk"}}} {
		stream := httptest.NewRecorder()
		operation.Answer(stream, client.RestoreUpdate{Filling: "db.partial"})
		operation.Answer(stream, last)
		q := &Request{Route: &operation.Route{Changes: true, Handler: operation.Raw[client.RestoreBackupRequest, client.RestoreUpdate](nil)}}
		noteForwardedFailure(q, http.StatusOK, stream.Body.Bytes())
		if (q.Outcome.Failure == nil) != (last.Failure == nil) {
			t.Errorf("got the failure %v, want %v", q.Outcome.Failure, last.Failure)
		}
	}
}

// A rollback that had stalled was recorded as done.
func TestOnlyAFinishedRollbackIsDone(t *testing.T) {
	route := &operation.Route{Changes: true, Handler: operation.Raw[client.RollbackRequest, client.RollbackReport](nil)}
	for _, tt := range []struct {
		done, dryRun bool
		want         client.Outcome
	}{{true, false, client.OutcomeDone}, {false, true, client.OutcomeDone}, {false, false, client.OutcomeIncomplete}} {
		q := &Request{Route: route, DryRun: tt.dryRun}
		noteForwardedFailure(q, http.StatusOK, fmt.Appendf(nil, `{"done":%t}`, tt.done))
		if got := endingOf(q).Outcome; got != tt.want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
}

func TestOnlyAnExplicitRefusalIsRecordedAsOne(t *testing.T) {
	fail := func(w http.ResponseWriter, err error) { Fail(w, err, "") }
	for _, tt := range []struct {
		answer func(http.ResponseWriter, error)
		err    error
		want   client.Outcome
	}{
		{operation.Refuse, io.ErrShortWrite, client.OutcomeUnknown},
		{operation.Refuse, fmt.Errorf("server b: %w", operation.FailureOf(io.ErrShortWrite)), client.OutcomeUnknown},
		{operation.Refuse, fmt.Errorf("%w: %w", replica.ErrRefused, operation.FailureOf(io.ErrShortWrite)), client.OutcomeRefused},
		{operation.Refuse, &client.CommandError{Text: "from 0.5.0", Code: client.CodeRefused}, client.OutcomeRefused},
		{fail, replica.ErrUnknown, client.OutcomeUnknown},
		{fail, operation.FailureOf(io.ErrShortWrite), client.OutcomeUnknown},
		{fail, replica.ErrRefused, client.OutcomeRefused},
	} {
		w := httptest.NewRecorder()
		tt.answer(w, tt.err)
		var e client.CommandError
		if err := json.Unmarshal(w.Body.Bytes(), &e); err != nil || e.Code != client.CodeRefused {
			t.Fatalf("%v: got %s, want the released code", tt.err, w.Body)
		}
		got := endingOf(&Request{Route: new(operation.Route), Outcome: Outcome{Failure: &e}}).Outcome
		if got != tt.want || (e.Cause == client.CauseUnclassified) != (tt.want == client.OutcomeUnknown) {
			t.Errorf("%v: got %s with the cause %q, want %s", tt.err, got, e.Cause, tt.want)
		}
	}
}
