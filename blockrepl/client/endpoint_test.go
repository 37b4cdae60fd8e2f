package client

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestEndpointFallsBackOnlyIfTheServerLacksIt(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/volumes/db/echo":
			body, _ := io.ReadAll(r.Body)
			fmt.Fprintf(w, `"%s [%s]"`, r.Method, body)
		case "/v1/busy":
			http.Error(w, `{"error":"not now","code":"refused"}`, http.StatusConflict)
		case "/v1/hidden":
			http.Error(w, `{"error":"no","code":"refused","lacks_right":"manage-servers"}`, http.StatusForbidden)
		default:
			http.NotFound(w, r)
		}
	}))
	defer server.Close()
	c := New(Addr(server.Listener.Addr().String()))
	defer c.Close()
	older := func(context.Context, string, int) (string, error) { return "fallback", nil }
	for e, want := range map[Endpoint[int, string]]string{
		"POST /v1/volumes/{name}/echo": "POST [7]", "GET /v1/volumes/{name}/echo": "GET []",
		"POST /v1/busy": "not now", "POST /v1/hidden": "fallback", "POST /v1/new": "fallback",
	} {
		if got, err := e.Via(c, older)(t.Context(), "db", 7); !strings.Contains(fmt.Sprint(got, err), want) {
			t.Errorf("%s: got %q, %v; want %q", e, got, err, want)
		}
	}
	if _, err := Endpoint[int, string]("POST /v1/new").Via(c, nil)(t.Context(), "", 7); !strings.Contains(fmt.Sprint(err), "upgrade") {
		t.Errorf("without a fallback: got %v, want the advice to upgrade", err)
	}
}
