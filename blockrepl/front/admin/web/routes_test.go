package web_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin/web"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
)

func TestEachButtonHasTheRightOfItsRoute(t *testing.T) {
	router := http.NewServeMux()
	rights := map[string]access.Action{}
	for _, route := range admin.Routes(plugs.All()...) {
		router.Handle(route.Pattern, http.NotFoundHandler())
		rights[route.Pattern] = route.Action
	}
	web.CommandsOfForms(t, func(do string, right access.Action, r *http.Request) {
		r = r.Clone(r.Context())
		r.URL.Path = strings.Replace(r.URL.Path, "/v1/servers/a/", "/v1/", 1) // a promotion names its server
		_, pattern := router.Handler(r)
		if do == "grow" && right == access.Resize { // a PATCH of the size needs this right besides that of its route
			return
		}
		if want := rights[pattern]; right != want {
			t.Errorf("the form %s has the right %q, but %s needs %q", do, right, pattern, want)
		}
	})
}
