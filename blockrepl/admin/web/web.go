// Package web shows the cluster in a browser, on a read-only page that updates itself.
//
//	web.go      the handler, and its security headers
//	watch.go    polling shared by all browsers, and the chart history
//	picture.go  the data on the page, problems first
//	assets/     the page, its style and script; uPlot draws the charts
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
	"io/fs"
	"net/http"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Source provides the page's data.
type Source interface {
	Survey(ctx context.Context, detail string) client.ClusterStatus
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

// headers keep a browser from running, loading or showing anything that is not ours.
var headers = map[string]string{
	"Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
	"X-Content-Type-Options":  "nosniff",
	"Referrer-Policy":         "no-referrer",
	"Cache-Control":           "no-cache",
}

//go:embed assets
var assets embed.FS

var page = template.Must(template.New("").Funcs(funcs).ParseFS(assets, "assets/*.html"))

// New serves the page at /, and the rest of it below Path.
func New(s Source) http.Handler {
	p := &pages{watch: newWatch(s), watchers: make(chan struct{}, watchersMax)}
	files, err := fs.Sub(assets, "assets")
	if err != nil {
		panic(err) // the name is a constant
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", p.page)
	mux.HandleFunc("GET "+Path+"news", p.news)
	for _, name := range []string{"page.css", "page.js", "uplot.css", "uplot.js"} {
		mux.Handle("GET "+Path+name, file(files, name))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, value := range headers {
			w.Header().Set(name, value)
		}
		mux.ServeHTTP(w, r)
	})
}

type pages struct {
	watch    *watch
	watchers chan struct{}
}

// page renders the current state in full, so that it works without scripts.
func (p *pages) page(w http.ResponseWriter, r *http.Request) {
	now, err := p.watch.look(r.Context(), time.Time{})
	if err != nil {
		return // the browser has gone
	}
	var b bytes.Buffer
	if err := page.ExecuteTemplate(&b, "page.html", now.picture); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = w.Write(b.Bytes()) // an error means that the browser has gone, here and below
}

// update is one server-sent event.
type update struct {
	HTML   string  `json:"html"`   // of the page's main part
	Title  string  `json:"title"`  // of the page
	Points []point `json:"points"` // new ones; at first all that are kept
}

// news streams an update after each poll until the browser disconnects.
func (p *pages) news(w http.ResponseWriter, r *http.Request) {
	select {
	case p.watchers <- struct{}{}:
		defer func() { <-p.watchers }()
	default:
		http.Error(w, fmt.Sprintf("%d browsers watch already; close one", watchersMax), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	out := http.NewResponseController(w)
	for last := (time.Time{}); ; {
		now, err := p.watch.look(r.Context(), last)
		if err != nil {
			return
		}
		u := update{Title: now.picture.Title(), Points: now.since(last)}
		var b bytes.Buffer
		if err := page.ExecuteTemplate(&b, "main", now.picture); err != nil {
			return
		}
		u.HTML, last = b.String(), now.at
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
func file(files fs.FS, name string) http.Handler {
	text, err := fs.ReadFile(files, name)
	if err != nil {
		panic(err) // it is compiled in
	}
	sum := sha256.Sum256(text)
	tag := `"` + hex.EncodeToString(sum[:8]) + `"`
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", tag)
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(text))
	})
}
