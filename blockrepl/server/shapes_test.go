package server

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// API is a server's admin handler. Package admin imports this one, so an external test sets NewAPI
// (imports_test.go).
type API interface {
	http.Handler
	Volume(ctx context.Context, name string) (client.VolumeStatus, bool)
}

var (
	NewAPI func(*Server) API
	Init   func(context.Context, *volume.Volume, client.InitRequest) (client.InitReport, error)
)

// apis maps each running server to its API. Tests poll the status, and an API is expensive to build.
var apis sync.Map

// apiOf returns the server's API, and installs it on first use.
func apiOf(s *Server) API {
	api, ok := apis.Load(s)
	if !ok {
		api, _ = apis.LoadOrStore(s, NewAPI(s))
	}
	return api.(API)
}

// serverOf returns the running server that has v, or nil.
func serverOf(v *volume.Volume) (found *Server) {
	apis.Range(func(s, _ any) bool {
		if slices.Contains(s.(*Server).host.All(), v) {
			found = s.(*Server)
		}
		return found == nil
	})
	return found
}

// The shapes that nearly every test here asks a status for.
type VolumeStatus = client.VolumeStatus

const (
	StateHealthy   = client.StateHealthy
	StateDegraded  = client.StateDegraded
	StateSuspended = client.StateSuspended
	StateDiverged  = client.StateDiverged
	StateFailed    = client.StateFailed
)

// command has a server's door carry a command out, as the program does.
func command[Report any](ctx context.Context, v *volume.Volume, what, body string) (report Report, err error) {
	rec := httptest.NewRecorder()
	apiOf(serverOf(v)).ServeHTTP(rec, httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/volumes/"+v.Name()+"/"+what, strings.NewReader(body)))
	if rec.Code == http.StatusOK {
		err = json.Unmarshal(rec.Body.Bytes(), &report)
		return report, err
	}
	refusal := new(client.CommandError)
	return report, errors.Join(json.Unmarshal(rec.Body.Bytes(), refusal), refusal)
}

// ask sends a request to a server's admin handler and decodes the answer.
func ask[T any](t *testing.T, s *Server, method, path, body string) (T, int) {
	t.Helper()
	rec := httptest.NewRecorder()
	apiOf(s).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body)))
	var out T
	if err := json.Unmarshal(rec.Body.Bytes(), &out); err != nil {
		t.Fatalf("%s %s answered %d %q: %v", method, path, rec.Code, rec.Body, err)
	}
	return out, rec.Code
}
