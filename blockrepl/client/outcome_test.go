package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
)

func TestOutcomeOfACommandByItsAnswer(t *testing.T) {
	reply := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			fmt.Fprint(w, body)
		}
	}
	for name, row := range map[string]struct {
		serve http.HandlerFunc
		want  Outcome
	}{
		"report":            {reply(200, `{}`), OutcomeDone},
		"refusal":           {reply(409, `{"error":"no","code":"refused"}`), OutcomeRefused},
		"unknown route":     {reply(404, `404 page not found`), OutcomeRefused},
		"incomplete":        {reply(500, `{"error":"half","code":"incomplete"}`), OutcomeIncomplete},
		"timeout":           {reply(504, `{"error":"late","code":"timeout"}`), OutcomeUnknown},
		"later code":        {reply(409, `{"error":"new","code":"postponed"}`), OutcomeUnknown},
		"proxy":             {reply(502, `<h1>Bad Gateway</h1>`), OutcomeUnknown},
		"unreadable report": {reply(200, `{"volume":`), OutcomeUnknown},
		"lost answer":       {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, OutcomeUnknown},
	} {
		s := httptest.NewServer(row.serve)
		c := New(Addr(s.Listener.Addr().String()))
		_, err := c.Resize(t.Context(), "db", ResizeRequest{})
		if got := OutcomeOf(err); got != row.want {
			t.Errorf("%s: got %s (%v), want %s", name, got, err, row.want)
		}
		c.Close()
		s.Close()
	}
	_, err := New(Addr("unix:"+filepath.Join(t.TempDir(), "none"))).Resize(t.Context(), "db", ResizeRequest{})
	if !IsRefusal(err) {
		t.Errorf("a command that was never sent: got %s (%v), want a refusal", OutcomeOf(err), err)
	}
}

func TestWrappingNeverTurnsAnUnknownOutcomeIntoARefusal(t *testing.T) {
	refused, half := &CommandError{Code: CodeRefused}, &CommandError{Code: CodeIncomplete}
	for want, list := range map[Outcome][]error{
		OutcomeRefused:    {errors.Join(refused, io.EOF), &NoAnswerError{Err: context.Canceled}},
		OutcomeIncomplete: {errors.Join(refused, half), fmt.Errorf("step: %w", half)},
		OutcomeUnknown:    {fmt.Errorf("%w: %w", refused, context.DeadlineExceeded), errors.Join(half, &NoAnswerError{Command: true, Err: io.EOF})},
	} {
		for i, err := range list {
			if got := OutcomeOf(err); got != want {
				t.Errorf("error %d: got %s, want %s", i, got, want)
			}
		}
	}
}
