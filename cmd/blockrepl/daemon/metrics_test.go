package daemon

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

func TestMetricsAddressAdmitsOnlyTheListedHosts(t *testing.T) {
	const some = `metrics_from = ["192.0.2.9", "2001:db8::/32"]`
	for _, c := range []struct {
		text, from, path string
		want             bool
	}{
		{"", "192.0.2.7", "/metrics", true},
		{"metrics_from = []", "192.0.2.7", "/metrics", false},
		{some, "192.0.2.7", "/", false},
		{some, "192.0.2.7", "/v1/status", false},
		{some, "192.0.2.7", "/healthz", true},
		{some, "192.0.2.9", "/metrics", true},
		{some, "[2001:db8::7]", "/metrics", true},
		{some, "192.0.2.1", "/metrics", true},
		{some, "127.0.0.1", "/metrics", true},
	} {
		cfg := config.Default()
		if err := cfg.Parse(c.text); err != nil {
			t.Fatal(err)
		}
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP("192.0.2.1")})
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, c.path, nil)
		r.RemoteAddr = c.from + ":4000"
		served := false
		guardMetrics(func() *config.Config { return cfg }, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served = true })).ServeHTTP(httptest.NewRecorder(), r)
		if served != c.want {
			t.Errorf("%+v: served is %v", c, served)
		}
	}
}
