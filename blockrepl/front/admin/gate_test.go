package admin_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestEachServerSeesTheRouteTheSenderAndTheOutcomeOfARequest(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		var mu sync.Mutex
		var seen []string
		var apis []*admin.API
		for _, s := range c.Servers {
			apis = append(apis, admin.New(s, admin.Options{Finished: func(q *admin.Request) {
				mu.Lock()
				defer mu.Unlock()
				seen = append(seen, fmt.Sprintf("%s: %s at %s, %s %v: %d failed=%t denied=%t by=%s", s.ID(), q.Identity, q.Identity.At, q.Route.Action, q.Volumes,
					q.Outcome.Status, q.Outcome.Failure != nil, q.Outcome.Denied != nil, q.Outcome.AnsweredBy))
			}}, plugs.All()...))
		}
		eve := access.Identity{Kind: access.Certificate, Name: "eve", Role: access.Admin}
		wall := access.Identity{Kind: access.Certificate, Name: "wall", Role: access.Viewer}
		tom := access.Identity{Kind: access.Certificate, Name: "tom", Role: access.Operator, Projects: []string{"shop"}}
		for _, tt := range []struct {
			id            *access.Identity
			request, body string
			want          []string
		}{
			{&wall, "GET /v1/servers/b/volumes/vol0/journal/info", "", []string{
				"b: viewer wall at a, see [{0 vol0 }]: 200 failed=false denied=false by=",
				"a: viewer wall at a, see [{0 vol0 }]: 200 failed=false denied=false by=b"}},
			{&eve, "POST /v1/servers/b/volumes/none/restore", "{}", []string{
				"b: admin eve at a, restore [{2 none }]: 404 failed=true denied=false by=",
				"a: admin eve at a, restore [{2 none }]: 404 failed=true denied=false by=b"}},
			{&wall, "DELETE /v1/servers/b/volumes/vol0", "", []string{"a: viewer wall at a, remove [{3 vol0 }]: 403 failed=true denied=true by="}},
			{&tom, "GET /v1/volumes/vol0/bookmarks", "", []string{"a: operator tom at a, see [{0 vol0 }]: 404 failed=true denied=true by="}},
			{&tom, "GET /v1/moves", "", []string{"a: operator tom at a, see []: 403 failed=true denied=true by="}},
			{nil, "GET /v1/status", "", []string{"a: a stranger at a, see []: 403 failed=true denied=true by="}},
			{&eve, "GET /v1/nothing", "", []string{"a: admin eve at a, manage-servers []: 404 failed=true denied=false by="}},
		} {
			seen = nil
			ctx := t.Context()
			if tt.id != nil {
				ctx = access.With(ctx, *tt.id)
			}
			method, path, _ := strings.Cut(tt.request, " ")
			apis[0].ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(tt.body)))
			if !slices.Equal(seen, tt.want) {
				t.Errorf("%s:\ngot  %q\nwant %q", tt.request, seen, tt.want)
			}
		}
		if status, _, err := c.Servers[0].Forward(t.Context(), c.Servers[1].ID(), http.MethodGet, "/v1/status", nil); status != http.StatusForbidden {
			t.Errorf("a forwarded request without an identity: status %d, %v; want a refusal", status, err)
		}
	})
}
