package admin_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

var snapshotOp = operation.RefTo[client.SnapshotResource, client.SnapshotResource]("snapshot create")

// withFeature starts two servers, and gives the first an API with one more feature.
func withFeature(c *servertest.Cluster, plug operation.Plug) (api servertest.API, host *operation.Host) {
	c.Start(0, 1)
	c.AwaitHealthy(0, 1)
	api.API = admin.New(c.Servers[0], admin.Options{}, append(plugs.All(), func(h *operation.Host) operation.Plug {
		host = h
		return plug
	})...)
	return api, host
}

// noteRoutes declares a resource that takes a snapshot.
func noteRoutes() []operation.Route {
	const pattern = "PUT /v1/volumes/{name}/notes/{snapshot}"
	return []operation.Route{{
		Name: "note create", Pattern: pattern, Action: access.Snapshot, Changes: true, Adapter: true,
		Handler: operation.Resource(func(ctx context.Context, in *operation.Input, _ operation.None) (client.SnapshotResource, error) {
			return operation.Call(ctx, in.Host, snapshotOp, in.At(), client.SnapshotResource{})
		}),
	}}
}

func TestCallsAndResourcesPassTheRightsGuardsAndAuditOfARoute(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		objections := map[string]error{"held": fault.Kind{Cause: client.CauseHeld}.New("no"), "odd": errors.New("odd")}
		api, host := withFeature(c, operation.Plug{Routes: noteRoutes, Guards: map[string]operation.Guard{
			"snapshot create": func(_ context.Context, _ *volume.Volume, in *operation.Input) error {
				return objections[in.Path["snapshot"]]
			},
		}})
		root := servertest.AsRoot(t.Context())
		viewer := access.With(t.Context(), access.Identity{Kind: access.Certificate, Name: "wall", Role: access.Viewer})
		for _, tt := range []struct {
			ctx  context.Context
			name string
			at   operation.At
			want client.Cause
		}{
			{root, "called", operation.At{Volume: "vol0"}, ""},
			{root, "step", operation.At{Volume: "vol0", Step: true}, ""},
			{root, "held", operation.At{Volume: "vol0"}, client.CauseHeld},
			{root, "far", operation.At{Volume: "none", Server: c.Servers[1].ID()}, client.CauseNotFound},
			{viewer, "denied", operation.At{Volume: "vol0"}, client.CauseForbidden},
		} {
			tt.at.Path = map[string]string{"snapshot": tt.name}
			_, err := operation.Call(tt.ctx, host, snapshotOp, tt.at, client.SnapshotResource{})
			if got := client.CauseOf(err); got != tt.want || (err == nil) != (tt.want == "") {
				t.Errorf("call %s: got %v with cause %q, want %q", tt.name, err, got, tt.want)
			}
		}
		for name, want := range map[string]int{"put": http.StatusOK, "held": http.StatusConflict, "odd": http.StatusInternalServerError} {
			w := httptest.NewRecorder()
			api.ServeHTTP(w, httptest.NewRequestWithContext(root, http.MethodPut, "/v1/volumes/vol0/notes/"+name, nil))
			if w.Code != want {
				t.Errorf("PUT %s: got %d %s, want %d", name, w.Code, w.Body, want)
			}
		}
		synctest.Wait()
		trail, _ := servertest.Ask[client.AuditTrail](t, c.Servers[0], http.MethodGet, client.AuditPath, "")
		var got []string
		for _, e := range trail.Entries {
			if e.Outcome == client.OutcomeDone {
				got = append(got, e.Command+" "+e.Args["name"])
			}
		}
		slices.Sort(got)
		if want := []string{"snapshot create called", "snapshot create put"}; !slices.Equal(got, want) {
			t.Errorf("the trail has %q, want %q", got, want)
		}
	})
}
