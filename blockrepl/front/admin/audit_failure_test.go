package admin

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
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
		d := &API{opt: Options{Logger: slog.New(slog.DiscardHandler)}}
		route := &Route{Changes: true, Handler: here(d, "backup activate", func(context.Context, client.ActivateRequest) (client.ActivateReport, error) {
			return report, nil
		})}
		local := &Request{Route: route}
		ctx := context.WithValue(t.Context(), requestKey{}, local)
		route.serve(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "/", nil))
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

func TestCloneThatLeavesAPartialVolumeIsNotRefused(t *testing.T) {
	failed := &client.CloneError{Partial: "copy.partial", Err: &client.CommandError{Text: "the name is taken", Code: client.CodeRefused}}
	if got := client.OutcomeOf(failureOfClone(failed)); got != client.OutcomeIncomplete {
		t.Errorf("the outcome is %s", got)
	}
}

func TestOnlyADrillThatHasPassedIsDone(t *testing.T) {
	if failure := failureIn(client.DrillReport{Passed: true}); failure != nil {
		t.Errorf("a drill that has passed counts as %v", failure)
	}
	for _, report := range []client.DrillReport{{Failure: "a block differs"}, {Passed: true, CleanupError: "the scratch volume stays"}} {
		if failure := failureIn(report); failure == nil || client.OutcomeOf(failure) != client.OutcomeIncomplete {
			t.Errorf("%+v counts as %v, want incomplete", report, failure)
		}
	}
}
