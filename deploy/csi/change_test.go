package main

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// losingServer answers like a server on which each change of options deletes the history.
type losingServer struct{}

func (losingServer) RoundTrip(q *http.Request) (*http.Response, error) {
	const loss = "the whole history"
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	var answer any = client.VolumeResource{Set: &client.SetReport{Loss: loss}}
	if !q.URL.Query().Has("accept_loss") {
		w.WriteHeader(http.StatusConflict)
		answer = client.CommandError{Text: "refused", Code: client.CodeRefused, Cause: client.CauseNeedsOverride, Loss: loss}
	}
	err := json.NewEncoder(w).Encode(answer)
	return w.Result(), err
}

func TestChangeOfOptionsDeletesOnlyIfTheClassAcceptsIt(t *testing.T) {
	var log strings.Builder
	c := &controller{cluster: cluster{client.NewWithTransport("unix:/unused", losingServer{})}, log: slog.New(slog.NewTextHandler(&log, nil))}
	change := func(class map[string]string) error {
		p := must(parseParameters(nil, class))(t)
		return c.change(t.Context(), &client.ClusterVolume{Name: "db"}, &p)
	}
	err := change(map[string]string{"history": "1h"})
	if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "would delete the whole history") {
		t.Errorf("without %s: %v", acceptLossKey, err)
	}
	check(t, change(map[string]string{"history": "1h", acceptLossKey: "true"}))
	if !strings.Contains(log.String(), "the whole history") {
		t.Errorf("the log is %q", &log)
	}
}
