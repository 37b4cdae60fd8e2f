package admin

import (
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin/web"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: the admin and metrics addresses. Does: rejects forbidden requests and limits the size of the
// rest. Goes to: the API, or the program's wrapper around it.

// mediaType is the content type of commands and responses.
const mediaType = "application/json"

// NewServer returns the HTTP server for commands. It keeps foreign web pages from sending commands through a
// browser on this host, whether by posting to 127.0.0.1 or by DNS rebinding. h must give each request an
// access.Identity before it calls the API. onRefusal, if not nil, is told of each request that does not reach h.
func NewServer(h http.Handler, onRefusal func(r *http.Request, why string)) *http.Server {
	return newHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refused := func(status int, text, next string) {
			if onRefusal != nil {
				onRefusal(r, text)
			}
			operation.AnswerError(w, status, client.CommandError{Text: text, Next: next, Code: client.CodeRefused})
		}
		switch {
		case !directHost(r.Host):
			refused(http.StatusForbidden, "host "+r.Host+": ask by address", "use --admin with an IP address or a unix socket")
		case r.URL.Path == "/" || r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, web.Path):
			h.ServeHTTP(w, r) // package web checks the origin and size of its forms
		case r.Method != http.MethodGet && r.Header.Get("Origin") != "":
			refused(http.StatusForbidden, "commands from web pages are not accepted", "use the blockrepl command")
		case r.URL.Path == client.ImportPath && r.Header.Get("Content-Type") == client.ImportMediaType:
			// Apply no size limit, because the body is a whole disk. No web form can send this content type.
			h.ServeHTTP(w, r)
		case r.Method == http.MethodPost && !strings.HasPrefix(r.Header.Get("Content-Type"), mediaType):
			refused(http.StatusUnsupportedMediaType, "want Content-Type: "+mediaType, "")
		default:
			r.Body = http.MaxBytesReader(w, r.Body, operation.BodyMax)
			h.ServeHTTP(w, r)
		}
	}))
}

// Refuse answers a request that its sender may not make.
func Refuse(w http.ResponseWriter, text, next string) {
	operation.AnswerError(w, http.StatusForbidden, client.CommandError{Text: text, Next: next, Code: client.CodeRefused})
}

// Fail answers a program's route whose work has ended with err. Only a refusal has the status and the code of Refuse.
func Fail(w http.ResponseWriter, err error, next string) {
	status, e := http.StatusForbidden, client.CommandError{Text: err.Error(), Next: next, Code: client.OutcomeOf(err).Code()}
	if client.CauseOf(err) == client.CauseUnclassified {
		e.Code = client.OutcomeUnknown.Code()
	}
	if e.Code != client.CodeRefused {
		status = http.StatusInternalServerError
	}
	operation.AnswerError(w, status, e)
}

// NewMetricsServer returns an HTTP server for the routes that are marked as Monitoring. Every sender is an anonymous
// viewer.
func NewMetricsServer(h http.Handler) *http.Server {
	mux := http.NewServeMux()
	for _, route := range Routes() {
		if route.Monitoring {
			mux.HandleFunc(route.Pattern, func(w http.ResponseWriter, r *http.Request) {
				viewer := access.Identity{Kind: access.Anonymous, Role: access.Viewer, From: r.RemoteAddr}
				h.ServeHTTP(w, r.WithContext(access.With(r.Context(), viewer)))
			})
		}
	}
	return newHTTPServer(mux)
}

// ListenMetrics bounds the connections to the metrics address, which is often exposed to a network. The admin
// address is local and needs no bound.
func ListenMetrics(ln net.Listener) net.Listener {
	return &boundedListener{Listener: ln, max: metricsConnMax}
}

func newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{Handler: h, ReadHeaderTimeout: headerWait, IdleTimeout: idleWait, MaxHeaderBytes: headerMax}
}

// healthz reports only that the process is up. Volume health is in the status.
func healthz(w io.Writer) {
	_, _ = io.WriteString(w, "ok\n") // an error means that the client has gone
}

// directHost reports whether host is an IP address or a name that a foreign DNS server cannot control.
func directHost(host string) bool {
	name, _, err := net.SplitHostPort(host)
	if err != nil {
		name = host
	}
	return name == "localhost" || name == "blockrepl" || name == "" || net.ParseIP(strings.Trim(name, "[]")) != nil
}
