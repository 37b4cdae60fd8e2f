package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Comes from: the metrics address, which asks for no certificate and shows every project. Does: admits only this host
// and those in metrics_from. Goes to: the API.

// guardMetrics wraps the handler of the metrics address. Every host may use the health check, which shows no names.
func guardMetrics(active func() *config.Config, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from, _ := netip.ParseAddrPort(r.RemoteAddr) // the zero value is in no network
		if r.URL.Path == "/healthz" || isOwnHost(r, from.Addr()) || active().ShowsMetricsTo(from.Addr()) {
			next.ServeHTTP(w, r)
			return
		}
		admin.Refuse(w, fmt.Sprintf("host %s may not read the metrics address", from.Addr()), "add the host to metrics_from in the server's configuration, and reload the server")
	})
}

func isOwnHost(r *http.Request, from netip.Addr) bool {
	switch local := r.Context().Value(http.LocalAddrContextKey).(type) {
	case *net.UnixAddr:
		return true
	case *net.TCPAddr:
		return from.IsLoopback() || from == local.AddrPort().Addr().Unmap()
	}
	return false
}

// warnOfOpenMetrics logs one warning as soon as the cluster has a project whose names every host can read.
func warnOfOpenMetrics(s *server.Server, active func() *config.Config, log *slog.Logger) {
	job := s.Host().Jobs.Add(jobs.Kind{Name: "check the metrics address", Routine: true}, func(context.Context) error {
		log.Warn("the metrics address shows every project to any host; name the monitoring hosts in metrics_from", "addr", active().Metrics)
		return nil
	})
	warn := sync.OnceFunc(job.Wake) // a watcher must not wait for the log
	check := func() {
		if c := active(); c.Metrics != "" && c.MetricsFrom == nil && !c.Metrics.Local() && len(s.Directory().Metadata().Projects()) > 0 {
			warn()
		}
	}
	s.Directory().Watch(check)
	check()
}
