package admin_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// Bug: POST /v1/volumes/NAME/remove?dry_run=true removed the volume.
func TestNoRouteDropsInput(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		apis := []*admin.API{servertest.APIOf(c.Servers[0]).API, servertest.APIOf(c.Servers[1]).API}
		eve := access.Identity{Kind: access.Certificate, Name: "eve", Role: access.Admin}
		refused := func(q call, want string) {
			t.Helper()
			if status, body := send(t.Context(), apis, eve, direct, q); status != http.StatusBadRequest || !strings.Contains(body, want) {
				t.Errorf("%v: got %d %s, want 400 with %q", q, status, body, want)
			}
		}
		for _, rt := range admin.Routes(plugs.All()...) {
			if !strings.Contains(rt.Pattern, " /v1/") {
				continue
			}
			path := regexp.MustCompile(`\{\w+\}`).ReplaceAllString(rt.Path(), "vol0")
			refused(call{rt.Method(), path + "?dryRun=All", ""}, "unknown query parameter")
			refused(call{rt.Method(), path + "?a;b", ""}, "semicolon")
			if rt.Request == nil && rt.RequestMedia == "" && !rt.Internal {
				refused(call{rt.Method(), path, `{"dry_run":true}`}, "takes no body")
			}
			for _, p := range rt.Query {
				if p.Type != operation.List {
					refused(call{rt.Method(), path + "?" + p.Name + "=1&" + p.Name + "=0", ""}, "given twice")
				}
				if p.Type == operation.Flag || p.Type == operation.Number {
					refused(call{rt.Method(), path + "?" + p.Name + "=perhaps", ""}, "want")
				}
			}
		}
		for _, path := range []string{"/v1/volumes/vol0/rollbacks", "/v1/servers/b/volumes/vol0/rollbacks"} {
			refused(call{"POST", path + "?dry_run=true", "{}"}, "field of the JSON body")
			refused(call{"POST", path, `{}{"dry_run":true}`}, "continues after")
			refused(call{"POST", path, `{"dry_run":true,"Dry_Run":false}`}, "given twice")
		}
		for query, want := range map[string]bool{"cluster": true, "cluster=1&passed=b": true, "cluster=false": false} {
			status, body := send(t.Context(), apis, eve, direct, call{"GET", "/v1/status?" + query, ""})
			if status != http.StatusOK || strings.Contains(body, `"cluster_volumes"`) != want {
				t.Errorf("%s: got %d %s", query, status, body)
			}
		}
	})
}

// Bug: the server redirected the DELETE of a snapshot ".." to its volume.
func TestChangeIsNeverRedirected(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		apis := []*admin.API{servertest.APIOf(c.Servers[0]).API, servertest.APIOf(c.Servers[1]).API}
		for _, path := range []string{"/v1/volumes/vol0/snapshots/..", "/v1/volumes//vol0", "/v1/volumes/vol0/."} {
			status, answer := send(t.Context(), apis, access.Identity{Kind: access.Certificate, Name: "eve", Role: access.Admin}, 0, call{http.MethodDelete, path, ""})
			if status != http.StatusBadRequest {
				t.Errorf("%s: got %d %s, want a bad request", path, status, answer)
			}
		}
	})
}
