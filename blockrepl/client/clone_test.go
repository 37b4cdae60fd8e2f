package client

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
)

func TestCloneReportsProgressAndFailures(t *testing.T) {
	const partial = `{"volume":"x","partial":"x.partial","servers":["b"],"bookmark":{"size_bytes":512},"history_seconds":600`
	const working = partial + `,"work":{"done_bytes":512}}` + "\n"
	for name, c := range map[string]struct{ answer, requests, err string }{
		"done":         {working + `{"volume":"x"}`, "clones", "<nil>"},
		"rename fails": {working + partial + `,"copied":true,"failure":{"error":"no"}}`, "clones", "cannot be renamed: no"},
		"plain error":  {working + `{"error":"no link"}`, "clones", "x.partial is not whole: no link"},
		"cut off":      {working, "clones", "x.partial is not whole"},
	} {
		var requests []string
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			what := filepath.Base(r.URL.Path)
			requests = append(requests, what)
			fmt.Fprintln(w, strings.TrimSpace(c.answer))
		}))
		var done int64
		r, err := New(Addr(server.Listener.Addr().String())).Clone(t.Context(), "vol0", CloneRequest{To: "x"}, func(w WorkStatus) { done = w.DoneBytes })
		server.Close()
		if got := strings.Join(requests, " "); got != c.requests || !strings.Contains(fmt.Sprint(err), c.err) || done != 512 || (r.Partial == "") != (err == nil) {
			t.Errorf("%s: requests %q, progress %d, %+v, %v", name, got, done, r, err)
		}
	}
}
