package relay

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestCallDistinguishesAnswersRefusalsAndMissingRoutes(t *testing.T) {
	self := record.MustServerID("a")
	r, mux := New(Config{Self: self}), http.NewServeMux()
	r.SetHandler(mux)
	for path, a := range map[string]struct {
		status int
		body   string
	}{"/seven": {200, "7"}, "/garbled": {200, "x"}, "/busy": {503, `{"error":"busy"}`}, "/absent": {404, `{"error":"no volume"}`}, "/broken": {500, "x"}} {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(a.status)
			fmt.Fprint(w, a.body)
		})
	}
	for path, want := range map[string]string{
		"/seven": "7 <nil>", "/garbled": "0 *fmt.wrapError", "/unknown": "0 *relay.UnsupportedError",
		"/busy": "0 *client.CommandError", "/absent": "0 *client.CommandError", "/broken": "0 *client.CommandError",
	} {
		if n, err := Get[int](t.Context(), r, self, path); fmt.Sprintf("%d %T", n, err) != want {
			t.Errorf("%s: got %d and %T (%[3]v), want %s", path, n, err, want)
		}
	}
	if raw, err := Get[Bytes](t.Context(), r, self, "/garbled"); string(raw) != "x" || err != nil {
		t.Errorf("got %q, %v; want the bytes", raw, err)
	}
}
