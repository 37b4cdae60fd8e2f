package servertest

import (
	"bytes"
	"context"
	"encoding/json"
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
	"github.com/blockrepl/blockrepl/journal/record"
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

// Command sends a command for v to the admin API of its server. what and body are as for Send.
func Command[Report any](ctx context.Context, v *volume.Volume, what, body string) (report Report, err error) {
	err = Send(ctx, APIOf(ServerOf(v)).Client(), v.Name(), what, json.RawMessage(body), &report)
	return report, err
}

// Client returns a client of the API.
func (a API) Client() *client.Client { return client.NewWithTransport("test", apiTransport{a}) }

// Send runs a command about a volume, and stores its report unless that is nil. what names a method of c, in lower case, or
// is the rest of a route's path. request is encoded as JSON; without one, the route gets a GET.
func Send(ctx context.Context, c *client.Client, volume, what string, request, report any) error {
	method := http.MethodPost
	if request == nil {
		method = http.MethodGet
	}
	do, ok := map[string]sender{
		"create": by(c.Create), "remove": by(c.Remove), "rename": by(c.Rename), "resize": by(c.Resize), "set": by(c.Set),
		"bookmark": by(c.Snapshot), "rollback": by(c.Rollback), "promote": by(c.Promote), "drill": by(c.Drill),
	}[what]
	if !ok {
		do = by(client.Endpoint[json.RawMessage, json.RawMessage](method + " /v1/volumes/{name}/" + what).Via(c))
	}
	answer, err := do(ctx, volume, request)
	if err != nil || report == nil {
		return err
	}
	return convert(answer, report)
}

type sender func(ctx context.Context, volume string, request any) (report any, err error)

func by[Request, Report any](method func(context.Context, string, Request) (Report, error)) sender {
	return func(ctx context.Context, volume string, request any) (any, error) {
		var q Request
		if err := convert(request, &q); err != nil {
			return nil, err
		}
		return method(ctx, volume, q)
	}
}

// convert copies a value through JSON, and refuses to lose a field.
func convert(from, into any) error {
	text, err := json.Marshal(from)
	if err != nil {
		return err
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	return dec.Decode(into)
}

// SetUnchecked sets options as a server's own job does, which may keep fewer records than a client can ask for. It tries
// this server, and then the others.
func (a API) SetUnchecked(ctx context.Context, volume string, q client.SetRequest) (client.SetReport, error) {
	s := a.Host().Server
	route := server.SetRoute.On(volume, record.VolumeID{})
	report, err := route.Command(ctx, s.Relay, s.ID(), q)
	for _, id := range s.Others() {
		if err == nil || client.OutcomeOf(err) != client.OutcomeRefused {
			break
		}
		if other, failure := route.Command(ctx, s.Relay, id, q); failure == nil || client.OutcomeOf(failure) != client.OutcomeRefused {
			report, err = other, failure
		}
	}
	return report, err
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

// Page returns the body of server i's answer to a GET, such as its metrics.
func (c *Cluster) Page(i int, path string) string {
	rec := httptest.NewRecorder()
	APIOf(c.Servers[i]).ServeHTTP(rec, httptest.NewRequestWithContext(c.T.Context(), http.MethodGet, path, nil))
	return rec.Body.String()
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
