// Package web shows the cluster in a browser, on pages that update themselves, and runs commands from forms.
//
//	web.go       the handler, its routes and security headers
//	access.go    which requests may run commands
//	api.go       the admin client, connected to the server's own handler
//	watch.go     polling shared by all browsers, and the chart history
//	detail.go    polling for the page of one volume or server
//	cluster.go   the front page and the page of a server
//	trouble.go   problems, one entry per cause
//	table.go     the table of volumes: filtered, sorted, folded, paged
//	volume.go    the page of a volume, with its timeline
//	lists.go     the pages of jobs, backups and removed volumes
//	form.go      the forms
//	plan.go      from a form to a dry run, a command line and a request
//	plan_*.go    the same for each command
//	task.go      previewed commands: confirmation, progress, result
//	format.go    template functions
//	assets/      templates, style and script; uPlot draws the charts
//
// All pages have the path / and differ in their query, so relative links also work below a proxy's prefix.
//
// Names of servers, volumes and clients are untrusted input. html/template escapes them, and the script
// inserts only HTML that it rendered.
package web

import (
	"bytes"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"html/template"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Source is a server's admin API. PollStatus and Events are direct calls that bypass JSON, because their results are
// large.
type Source interface {
	http.Handler
	PollStatus(ctx context.Context, detail string) client.ClusterStatus
	Events(ctx context.Context, q client.EventQuery) (client.EventLog, error)
}

const (
	// Path is the prefix of the page's assets and its update stream.
	Path = "/web/"
	// watchersMax bounds the browsers that receive updates. Each costs a connection but no extra poll.
	watchersMax = 32
	// writeWait bounds the sending of one update.
	writeWait = 10 * time.Second
)

// headers are the security headers of every response. They keep a browser from running, loading or showing anything
// from another site.
var headers = map[string]string{
	"Content-Security-Policy":      "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
	"X-Content-Type-Options":       "nosniff",
	"Referrer-Policy":              "same-origin", // with no-referrer, forms would send "Origin: null"
	"X-Frame-Options":              "DENY",
	"Cross-Origin-Resource-Policy": "same-origin",
	"Cache-Control":                "no-cache",
}

//go:embed assets
var assets embed.FS

// templates are parsed on first use, so that the parsing does not delay the start of every blockrepl command.
var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Funcs(funcs).ParseFS(assets, "assets/*.html"))
})

// New serves the pages at /, and their assets and updates below Path. They are read-only unless the request
// has passed through [Authorize].
func New(s Source) http.Handler {
	p := &pages{api: api{s}, watch: newWatch(s), watchers: make(chan struct{}, watchersMax)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", p.page)
	mux.HandleFunc("POST /{$}", p.post)
	mux.HandleFunc("GET "+Path+"news", p.streamUpdates)
	for _, name := range []string{"page.css", "page.js", "uplot.css", "uplot.js"} {
		mux.Handle("GET "+Path+name, file(name))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, value := range headers {
			w.Header().Set(name, value)
		}
		mux.ServeHTTP(w, r)
	})
}

type pages struct {
	api      api
	watch    *watch
	details  details
	tasks    tasks
	watchers chan struct{}
}

// frame is the data for a page's template.
type frame struct {
	Title           string
	Cluster, Server string
	Operator        bool   // the page offers commands
	Live            bool   // the browser's script keeps the page up to date
	Template        string // name of the template for the page's main part
	Page            any    // data of the main part
	status          int
}

func newFrame(r *http.Request, now *sample, name, title string, page any) *frame {
	return &frame{Title: title, Cluster: now.status.Cluster, Server: now.status.Server, Operator: authorized(r),
		Template: name, Page: page, status: http.StatusOK}
}

// failure returns an error page.
func failure(r *http.Request, now *sample, status int, text string) *frame {
	f := newFrame(r, now, "failure", http.StatusText(status), text)
	f.status = status
	return f
}

// Main renders the main part of the page, which each live update replaces.
func (f *frame) Main() (template.HTML, error) {
	var b strings.Builder
	err := templates().ExecuteTemplate(&b, f.Template, f)
	return template.HTML(b.String()), err
}

func (f *frame) send(w http.ResponseWriter) {
	var b bytes.Buffer
	if err := templates().ExecuteTemplate(&b, "page.html", f); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(f.status)
	_, _ = w.Write(b.Bytes()) // an error means that the browser has gone
}

// page renders the current state in full, so that it works without scripts.
func (p *pages) page(w http.ResponseWriter, r *http.Request) {
	if now, err := p.watch.nextSample(r.Context(), time.Time{}); err == nil {
		p.show(r, &now).send(w)
	}
}

// show returns the page that the query selects. It never changes anything.
func (p *pages) show(r *http.Request, now *sample) (f *frame) {
	switch q := r.URL.Query(); {
	case (q.Has("do") || q.Has("job")) && !authorized(r):
		return failure(r, now, http.StatusForbidden, readOnly)
	case q.Has("job"):
		return p.showTask(r, now, "")
	case q.Has("do"):
		return showForm(r, now, q, nil)
	case q.Has("jobs"):
		f = p.showJobs(r, now)
	case q.Has("backups"):
		f = showBackups(r, now)
	case q.Has("removed"):
		f = p.showRemoved(r, now)
	case q.Has("volume"):
		f = p.showVolume(r, now, q.Get("volume"))
	case q.Has("server"):
		f = p.showServer(r, now, q.Get("server"))
	default:
		f = showCluster(r, now)
	}
	f.Live = true
	return f
}

// formMax bounds the body of a form, in bytes.
const formMax = 8 << 10

// post previews or confirms a command.
func (p *pages) post(w http.ResponseWriter, r *http.Request) {
	if why := refusePost(r); why != "" {
		http.Error(w, why, http.StatusForbidden)
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, formMax)
	if err := r.ParseForm(); err != nil {
		http.Error(w, "read the form: "+err.Error(), http.StatusBadRequest)
		return
	}
	now, err := p.watch.nextSample(r.Context(), time.Time{})
	if err != nil {
		return // the browser has gone
	}
	step := p.preview
	if r.URL.Query().Has("job") {
		step = p.confirm
	}
	id, refusal := step(r, &now)
	if refusal != nil {
		refusal.send(w)
		return
	}
	w.Header().Set("Location", "?job="+id) // not http.Redirect, which would make the URL absolute
	w.WriteHeader(http.StatusSeeOther)
}

// update is one server-sent event.
type update struct {
	HTML   string  `json:"html"`   // the page's main part
	Title  string  `json:"title"`  // the page's title
	Points []point `json:"points"` // new chart points; the first update has the whole history
}

// streamUpdates streams server-sent events to a browser until it disconnects. After each poll it sends the page that
// the query selects.
func (p *pages) streamUpdates(w http.ResponseWriter, r *http.Request) {
	select {
	case p.watchers <- struct{}{}:
		defer func() { <-p.watchers }()
	default:
		http.Error(w, fmt.Sprintf("%d browsers are already showing this server's page, which is the limit; close one", watchersMax), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	out := http.NewResponseController(w)
	for last := (time.Time{}); ; {
		now, err := p.watch.nextSample(r.Context(), last)
		if err != nil {
			return
		}
		f := p.show(r, &now)
		html, err := f.Main()
		if err != nil {
			return
		}
		u := update{HTML: string(html), Title: f.Title, Points: now.since(last)}
		last = now.at
		text, err := json.Marshal(u)
		if err != nil {
			return
		}
		_ = out.SetWriteDeadline(time.Now().Add(writeWait)) // if unsupported, TCP's timeout applies
		if _, err := fmt.Fprintf(w, "data: %s\n\n", text); err != nil || out.Flush() != nil {
			return
		}
	}
}

// file serves one asset. Browsers revalidate it each time, since an upgrade may change it.
func file(name string) http.Handler {
	text, err := assets.ReadFile("assets/" + name)
	if err != nil {
		panic(err) // cannot happen: the assets are compiled in
	}
	sum := sha256.Sum256(text)
	tag := `"` + hex.EncodeToString(sum[:8]) + `"`
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", tag)
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(text))
	})
}
