// Package web shows the cluster in a browser, on pages that update themselves, and runs commands from forms.
//
//	web.go       the handler, its routes and security headers
//	access.go    what the user may see and run
//	api.go       the admin client, and its connection to a server's own handler
//	watch.go     polling shared by all browsers, and the chart history
//	detail.go    polling for the page of one volume or server
//	cluster.go   the front page and the page of a server
//	trouble.go   problems, one entry per cause
//	advice.go    advice and refusals, with their steps as commands to copy
//	table.go     the table of volumes: filtered, sorted, folded, paged
//	volume.go    the page of a volume, with its timeline
//	lists.go     the pages of jobs, backups and removed volumes
//	archive.go   the list of backups that can be restored
//	audit.go     the audit trail
//	form.go      the forms
//	plan.go      from a form to a dry run, a command line and a request
//	plan_*.go    the same for each command
//	task.go      previewed commands: confirmation, progress, result
//	zone.go      the time zone of typed times
//	format.go    template functions
//	assets/      templates, style and script; uPlot draws the charts
//
// The pages run in two places. A server serves them at its admin and metrics addresses, to users who see the whole
// cluster. `blockrepl web` serves them to one user, from the answers that a server gives to that user. So the pages filter
// nothing themselves, and their caches never hold more than their users may see.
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
	"html/template"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// Source is a server's admin API. PollStatus and Events are direct calls that bypass JSON, because their results are
// large.
type Source interface {
	http.Handler
	PollStatus(ctx context.Context, detail string) client.ClusterStatus
	Events(ctx context.Context, q client.EventQuery) (client.EventLog, error)
}

// Path is the prefix of the page's assets and its updates.
const Path = "/web/"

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

// Pages is the http.Handler for the pages at /, and for their assets and updates below Path.
type Pages struct {
	api     api
	remote  *Remote // nil on a server
	mux     *http.ServeMux
	watch   *watch
	details details
	tasks   tasks
}

// New returns the pages of a server. Each request's context must carry an access.Identity that sees the whole cluster,
// because all requests share one poll of the cluster.
func New(s Source) *Pages {
	return newPages(api{client.NewWithTransport("this server", direct{s})}, newWatch(s), nil)
}

// Remote is one user's way to a server.
type Remote struct {
	Client   *client.Client
	Identity access.Identity // the user, as the server knows them
	// Poll returns the status of the cluster, or an error that says what the user can do. It must bound its own wait.
	Poll  func(context.Context) (client.ClusterStatus, error)
	Flags []string // make a command line reach the same server
}

// NewRemote returns the pages for one user. Every request has that user's rights, so the caller must keep others out.
func NewRemote(r Remote) *Pages {
	return newPages(api{r.Client}, newWatchOf(r.Poll, r.Client.EventLog), &r)
}

func newPages(a api, w *watch, remote *Remote) *Pages {
	p := &Pages{api: a, remote: remote, mux: http.NewServeMux(), watch: w}
	p.mux.HandleFunc("GET /{$}", p.page)
	p.mux.HandleFunc("POST /{$}", p.post)
	p.mux.HandleFunc("GET "+Path+"news", p.sendUpdate)
	for _, name := range []string{"page.css", "page.js", "uplot.css", "uplot.js"} {
		p.mux.Handle("GET "+Path+name, file(name))
	}
	return p
}

// ServeHTTP implements http.Handler.
func (p *Pages) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for name, value := range headers {
		w.Header().Set(name, value)
	}
	if p.remote != nil {
		r = r.WithContext(access.With(r.Context(), p.remote.Identity))
	}
	p.mux.ServeHTTP(w, r)
}

// frame is the data for a page's template.
type frame struct {
	Title           string
	Cluster, Server string
	User            user
	Remote          bool   // `blockrepl web` serves the page
	Live            bool   // the browser's script keeps the page up to date
	Template        string // name of the template for the page's main part
	Page            any    // data of the main part
	status          int
}

func newFrame(r *http.Request, now *sample, name, title string, page any) *frame {
	return &frame{Title: title, Cluster: now.status.Cluster, Server: now.status.Server, User: userOf(r),
		Template: name, Page: page, status: http.StatusOK}
}

// noStatus returns the page that says why the last poll has failed.
func noStatus(r *http.Request, now *sample) *frame {
	f := newFrame(r, now, "noStatus", "The cluster cannot be shown", now.failure)
	f.status = http.StatusServiceUnavailable
	return f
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

func (p *Pages) send(w http.ResponseWriter, f *frame) {
	f.Remote = p.remote != nil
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
func (p *Pages) page(w http.ResponseWriter, r *http.Request) {
	if now, err := p.watch.current(r.Context()); err == nil {
		p.send(w, p.show(r, &now))
	}
}

// show returns the page that the query selects. It never changes anything.
func (p *Pages) show(r *http.Request, now *sample) (f *frame) {
	switch q, u := r.URL.Query(), userOf(r); {
	case (q.Has("do") || q.Has("job")) && u.ReadOnly():
		return failure(r, now, http.StatusForbidden, readOnly)
	case q.Has("job"):
		return p.showTask(r, now, "")
	case now.failure != "":
		f = noStatus(r, now)
		f.Live = !q.Has("do") && !q.Has("archive") && !q.Has("audit") // those pages must not update themselves once they are back
		return f
	case q.Has("do"):
		return p.showForm(r, now, q, nil)
	case (q.Has("archive") || q.Has("audit")) && !u.Trusted():
		return failure(r, now, http.StatusForbidden, "The metrics address does not show this page. Open the page that `blockrepl web` serves.")
	case q.Has("audit"):
		return p.showAudit(r, now)
	case q.Has("archive"):
		return p.showArchive(r, now)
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
func (p *Pages) post(w http.ResponseWriter, r *http.Request) {
	if why := refusePost(r); why != "" {
		http.Error(w, why, http.StatusForbidden)
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, formMax)
	if err := r.ParseForm(); err != nil {
		http.Error(w, "read the form: "+err.Error(), http.StatusBadRequest)
		return
	}
	now, err := p.watch.current(r.Context())
	if err != nil {
		return // the browser has gone
	}
	if now.failure != "" {
		p.send(w, noStatus(r, &now))
		return
	}
	step := p.preview
	if r.URL.Query().Has("job") {
		step = p.confirm
	}
	id, refusal := step(r, &now)
	if refusal != nil {
		p.send(w, refusal)
		return
	}
	w.Header().Set("Location", "?job="+id) // not http.Redirect, which would make the URL absolute
	w.WriteHeader(http.StatusSeeOther)
}

// update is the answer to a browser's poll.
type update struct {
	HTML   string  `json:"html"`   // the page's main part
	Title  string  `json:"title"`  // the page's title
	Points []point `json:"points"` // the chart points that the browser lacks
}

// lastPointHeader carries the Unix time of the browser's last chart point. It is not in the query, which is the page's.
const lastPointHeader = "Last-Point"

// sendUpdate sends the current state of the page that the query selects. Browsers poll, because a stream for each tab
// would use up the six connections that a browser opens to a server.
func (p *Pages) sendUpdate(w http.ResponseWriter, r *http.Request) {
	now, err := p.watch.current(r.Context())
	if err != nil {
		return // the browser has gone
	}
	f := p.show(r, &now)
	f.Remote = p.remote != nil
	html, err := f.Main()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	last, _ := strconv.ParseInt(r.Header.Get(lastPointHeader), 10, 64) // without it, all points are sent
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(update{HTML: string(html), Title: f.Title, Points: now.since(time.Unix(last, 0))}) // fails if the browser has gone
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
