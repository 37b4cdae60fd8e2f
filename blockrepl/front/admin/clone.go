package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/refill"
)

// Comes from: the volume clone command, and the server that runs it. Does: streams a clone's progress, and serves
// its steps. Goes to: package refill.

// cloneCommands registers the handlers.
func (d *API) cloneCommands() {
	createPartial := stepHandler(d, refill.CreatePartialStep)
	d.mux.HandleFunc("POST /v1/volumes/{name}/clone", func(w http.ResponseWriter, r *http.Request) {
		// A server before 0.2.0 may relay "wait". A relayed answer is buffered and could show no progress, so that
		// server's client requests the steps itself.
		if q := r.URL.Query(); q.Has("wait") && !q.Has(passed) {
			d.clone(w, r)
		} else {
			createPartial(w, r)
		}
	})
	d.mux.HandleFunc("POST /v1/servers/{server}/volumes/{name}/clone", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("wait") { // the clone runs here, and only its first step is relayed
			d.clone(w, r)
			return
		}
		r.SetPathValue("path", "volumes/"+r.PathValue("name")+"/clone")
		d.named(w, r)
	})
	d.mux.HandleFunc("POST /v1/volumes/{name}/"+refill.ReserveStep.Route, stepHandler(d, refill.ReserveStep))
	d.mux.HandleFunc("POST /v1/volumes/{name}/"+refill.DraftStep.Route, stepHandler(d, refill.DraftStep))
	d.mux.HandleFunc("POST /v1/volumes/{name}/"+refill.CreateCloneStep.Route, stepHandler(d, refill.CreateCloneStep))
	d.mux.HandleFunc("POST /v1/volumes/{name}/"+refill.FillStep.Route, stepHandler(d, refill.FillStep))
	d.mux.HandleFunc("GET "+refill.JobsPath+"{id}", func(w http.ResponseWriter, r *http.Request) {
		answer(w, d.refill.Runs(r.PathValue("id")))
	})
}

// stepHandler runs a step here, or forwards it to a server with the volume.
func stepHandler[Request, Report any](d *API, step refill.Step[Request, Report]) http.HandlerFunc {
	return clusterHandler(d, step.Route, func(ctx context.Context, t target, q Request) (none Report, err error) {
		v, err := d.mustBeLocal(t)
		if err != nil {
			return none, cmp.Or(d.server.Lifecycle().WhyMissing(ctx, t.name, t.id), err)
		}
		return step.Run(d.refill, ctx, v, q)
	}, d.isLocal)
}

// clone runs a whole clone and streams its progress, one client.CloneUpdate per line.
func (d *API) clone(w http.ResponseWriter, r *http.Request) {
	var q client.CloneRequest
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
	if err = cmp.Or(err, readBody(bytes.NewReader(body), &q)); err != nil {
		refuse(w, err)
		return
	}
	t := targetOf(r)
	from := refill.CloneSource{Name: t.name, ID: t.id, Server: r.PathValue("server"), Replace: r.URL.Query().Has("replace")}
	report, err := d.refill.Clone(r.Context(), from, q, func(report client.CloneReport, work client.WorkStatus) {
		answer(w, client.CloneUpdate{CloneReport: report, Work: &work})
		_ = http.NewResponseController(w).Flush() // if the client has gone, the context ends
	})
	last := client.CloneUpdate{CloneReport: report}
	if failed, ok := errors.AsType[*client.CloneError](err); ok {
		_, e := classify(failed.Err)
		last.Copied, last.Failure = failed.Copied, &e
	} else if err != nil {
		refuse(w, err)
		return
	}
	answer(w, last)
}
