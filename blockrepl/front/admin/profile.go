package admin

import (
	"net/http"
	"net/http/pprof"
	"runtime"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// A mutex or block profile collects for contentionDefault, unless the request has seconds=N. contentionMax bounds N.
const contentionDefault, contentionMax = 10 * time.Second, 10 * time.Minute

// profileRoutes serves Go's profiles.
func (d *API) profileRoutes() {
	d.mux.HandleFunc("/debug/pprof/", pprof.Index)
	d.mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	d.mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	d.mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	d.mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
	d.mux.HandleFunc("/debug/pprof/mutex", contention("mutex", func(rate int) { runtime.SetMutexProfileFraction(rate) }))
	d.mux.HandleFunc("/debug/pprof/block", contention("block", runtime.SetBlockProfileRate))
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
