package client

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestEndpointSendsItsMethodAndPath(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/volumes/db/echo":
			body, _ := io.ReadAll(r.Body)
			fmt.Fprintf(w, `"%s [%s]"`, r.Method, body)
		case "/v1/busy":
			http.Error(w, `{"error":"not now","code":"refused"}`, http.StatusConflict)
		case "/v1/strict":
			http.Error(w, `{"error":"json: unknown field \"new\"","code":"bad-request"}`, http.StatusBadRequest)
		default:
			http.NotFound(w, r)
		}
	}))
	defer server.Close()
	c := New(Addr(server.Listener.Addr().String()))
	defer c.Close()
	for e, want := range map[Endpoint[int, string]]string{
		"POST /v1/volumes/{name}/echo": "POST [7]", "GET /v1/volumes/{name}/echo": "GET []",
		"POST /v1/busy": "not now", "POST /v1/strict": `older version, which does not know the field "new"`, "POST /v1/new": "404",
	} {
		if got, err := e.Via(c)(t.Context(), "db", 7); !strings.Contains(fmt.Sprint(got, err), want) {
			t.Errorf("%s: got %q, %v; want %q", e, got, err, want)
		}
	}
}
