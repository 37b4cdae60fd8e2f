package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// A restore with --server that failed after its first step was recorded as done.
func TestLastLineOfAForwardedStreamIsTheOutcome(t *testing.T) {
	for _, last := range []client.RestoreUpdate{{Report: new(client.RestoreBackupReport)}, {Failure: &client.CommandError{Text: "no chunk"}}} {
		stream := httptest.NewRecorder()
		operation.Answer(stream, client.RestoreUpdate{Filling: "db.partial"})
		operation.Answer(stream, last)
		got := failureOfStream(&operation.Route{Handler: operation.Raw[client.RestoreJobRequest, client.RestoreUpdate](nil)}, stream.Body.Bytes())
		if (got == nil) != (last.Failure == nil) {
			t.Errorf("got the failure %v, want %v", got, last.Failure)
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
		if err := json.Unmarshal(w.Body.Bytes(), &e); err != nil {
			t.Fatalf("%v: got %s", tt.err, w.Body)
		}
		got := endingOf(&Request{Route: new(operation.Route), Outcome: Outcome{Failure: &e}}).Outcome
		if got != tt.want {
			t.Errorf("%v: got %s with the cause %q, want %s", tt.err, got, e.Cause, tt.want)
		}
	}
}
