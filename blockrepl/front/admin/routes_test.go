package admin

import (
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
)

func TestEveryRouteIsDescribed(t *testing.T) {
	routes := Routes(plugs.All()...)
	newRouter(routes) // panics if two patterns conflict
	for _, rt := range routes {
		switch {
		case !slices.Contains(access.Actions(), rt.Action):
			t.Errorf("%s has the unknown action %q", rt.Pattern, rt.Action)
		case !strings.HasSuffix(rt.Summary, "."):
			t.Errorf("%s has no sentence as its summary", rt.Pattern)
		case rt.Needs.Body != nil && rt.Needs.Body != rt.Request:
			t.Errorf("%s reads a %v, but looks for its needs in a %v", rt.Pattern, rt.Request, rt.Needs.Body)
		case rt.Changes && (rt.Method() == "GET" || rt.Action == access.See || rt.Action == access.Watch || rt.Monitoring):
			t.Errorf("%s changes something, but is open to readers", rt.Pattern)
		case rt.Changes && rt.Name == "":
			t.Errorf("%s has no name for the audit trail", rt.Pattern)
		case !rt.Internal && rt.Answer == nil && rt.AnswerMedia == "":
			t.Errorf("%s is meant for programs, but does not say what it answers", rt.Pattern)
		}
	}
}

// A field that is added to an operator's request must not get past the access check unnoticed.
func TestOverridesAndPathsNeedAnAdmin(t *testing.T) {
	adminFields := []string{"NoMajority", "Disconnect", "Image", "URL", "Key", "Path"}
	operator := access.Identity{Role: access.Operator}
	checked := 0
	for _, rt := range Routes(plugs.All()...) {
		if rt.Adapter || !operator.Has(rt.Action) {
			continue
		}
		for _, flag := range rt.Query {
			if slices.Contains([]string{"no_majority", "disconnect", "ignore_space", "keep_shares"}, flag.Name) && !slices.Contains(rt.NeedsOf("v", url.Values{flag.Name: {""}}, nil).Rights, access.Override) {
				t.Errorf("%s lets an operator set %s", rt.Pattern, flag.Name)
			}
		}
		if rt.Request == nil {
			continue
		}
		for _, f := range reflect.VisibleFields(rt.Request) {
			if !slices.Contains(adminFields, f.Name) && !strings.HasPrefix(f.Name, "Ignore") && !strings.HasPrefix(f.Name, "Accept") {
				continue
			}
			if f.Name == "AcceptLoss" && (rt.Name == "volume remove" || rt.Name == "volume set") {
				continue // a team may give up its own snapshots
			}
			body := reflect.New(rt.Request)
			if field := body.Elem().FieldByIndex(f.Index); field.Kind() == reflect.Bool {
				field.SetBool(true)
			} else if field.Kind() == reflect.Pointer {
				field.Set(reflect.ValueOf(new("x")))
			} else {
				field.SetString("x")
			}
			checked++
			needs := rt.NeedsOf("v", url.Values{}, body.Interface())
			if !slices.ContainsFunc(needs.Rights, func(a access.Action) bool { return !operator.Has(a) }) {
				t.Errorf("%s lets an operator set %s", rt.Pattern, f.Name)
			}
		}
	}
	if checked < 20 {
		t.Errorf("checked %d fields, want all", checked)
	}
}
