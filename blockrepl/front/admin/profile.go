package admin

import (
	"net/http"
	"net/http/pprof"
	"runtime"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// A mutex or block profile collects for contentionDefault, unless the request has seconds=N. contentionMax bounds N.
const contentionDefault, contentionMax = 10 * time.Second, 10 * time.Minute

// profileRoutes returns the routes of Go's profiles. They answer "not found" unless Options.Pprof is set.
func (d *API) profileRoutes() []operation.Route {
	row := func(name string, serve http.HandlerFunc) operation.Route {
		return operation.Route{Pattern: "/debug/pprof/" + name, Action: access.ManageServers, Internal: true, Summary: "Serve a profile of the server's process.",
			Handler: operation.Raw[operation.None, operation.None](func(w http.ResponseWriter, r *http.Request) {
				if !d.opt.Pprof {
					http.NotFound(w, r)
					return
				}
				serve(w, r)
			})}
	}
	return []operation.Route{
		row("", pprof.Index),
		row("profile", pprof.Profile),
		row("trace", pprof.Trace),
		row("symbol", pprof.Symbol),
		row("cmdline", pprof.Cmdline),
		row("mutex", contention("mutex", func(rate int) { runtime.SetMutexProfileFraction(rate) })),
		row("block", contention("block", runtime.SetBlockProfileRate)),
	}
}

// contention returns the handler of the mutex or block profile. Collecting these slows the server, so the handler
// collects only while a request waits. The answer includes the samples of earlier requests.
func contention(name string, setRate func(int)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		length := contentionDefault
		if n, err := strconv.Atoi(r.FormValue("seconds")); err == nil {
			length = time.Duration(min(n, int(contentionMax.Seconds()))) * time.Second
		}
		setRate(1)
		clock.Sleep(r.Context(), length)
		setRate(0)
		r.Form.Del("seconds") // otherwise pprof would wait that long a second time
		pprof.Handler(name).ServeHTTP(w, r)
	}
}
