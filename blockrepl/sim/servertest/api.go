package servertest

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
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// apis maps each running server to its API. Tests poll the status, and an API is expensive to build.
var apis sync.Map

// API is a server's API as its admin address serves it.
type API struct{ *admin.API }

// ServeHTTP serves a request. If the request's context has no identity, root has sent it.
func (a API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if _, ok := access.From(r.Context()); !ok {
		r = r.WithContext(AsRoot(r.Context()))
	}
	a.API.ServeHTTP(w, r)
}

// AsRoot returns ctx with the identity of root on a server's host.
func AsRoot(ctx context.Context) context.Context {
	return access.With(ctx, access.Identity{Kind: access.LocalUser, Name: "root", Role: access.Admin})
}

// APIOf returns the server's API, and installs it on first use.
func APIOf(s *server.Server) API {
	api, ok := apis.Load(s)
	if !ok {
		api, _ = apis.LoadOrStore(s, admin.New(s, admin.Options{}, plugs.All()...))
	}
	return API{api.(*admin.API)}
}

// Command sends a command for v to the admin API of its server.
func Command[Report any](ctx context.Context, v *volume.Volume, what, body string) (report Report, err error) {
	rec := httptest.NewRecorder()
	APIOf(ServerOf(v)).ServeHTTP(rec, httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/volumes/"+v.Name()+"/"+what, strings.NewReader(body)))
	if rec.Code == http.StatusOK {
		err = json.Unmarshal(rec.Body.Bytes(), &report)
		return report, err
	}
	refusal := new(client.CommandError)
	return report, errors.Join(json.Unmarshal(rec.Body.Bytes(), refusal), refusal)
}

// Ask sends a request to a server's admin handler and decodes the answer.
func Ask[T any](t *testing.T, s *server.Server, method, path, body string) (T, int) {
	t.Helper()
	rec := httptest.NewRecorder()
	APIOf(s).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body)))
	var out T
	if err := json.Unmarshal(rec.Body.Bytes(), &out); err != nil {
		t.Fatalf("%s %s answered %d %q: %v", method, path, rec.Code, rec.Body, err)
	}
	return out, rec.Code
}

// ServerOf returns the running server that has v, or nil.
func ServerOf(v *volume.Volume) *server.Server {
	for key := range apis.Range {
		if s := key.(*server.Server); slices.Contains(s.Volumes(), v) {
			return s
		}
	}
	return nil
}
