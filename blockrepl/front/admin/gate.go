package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"reflect"
	"strings"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: every request: from an address of this server, from a peer that forwards it, or from the page. Does:
// finds its route, has rights.go check it, and notes its outcome. Goes to: the route's handler, and then finish.

// Request is a request with its route, its sender and, once it is answered, its outcome.
type Request struct {
	// Route is the request's row. For /v1/servers/{server}/PATH it is the row of /v1/PATH.
	Route    *operation.Route
	Identity access.Identity
	// Body points to the decoded body, of the type Route.Request. It is nil without a body that can be decoded.
	Body any
	operation.Needs
	DryRun      bool
	Server      string          // the server that the path names, or ""
	ForwardedBy record.ServerID // zero if the request came straight from a client or from the page
	Outcome     Outcome

	input     *operation.Input
	isCommand bool  // the request is admitted, and may change something
	step      bool  // the request is a step of a command that the audit trail has already
	undecoded error // why Body is nil although the route has one
	dropped   error // why the request is refused: its route would ignore a part of it
	checked   checked
	audited   audited
	// callFailed is set once the audit trail has the failure of one of the request's calls.
	callFailed atomic.Bool
	// passedTo is the last server that has answered one of the request's calls that are commands.
	passedTo atomic.Pointer[record.ServerID]
}

// Outcome says how a request has ended.
type Outcome struct {
	Status int
	// Failure is nil if the request has succeeded. It may be set although Status is 200, as after a streamed answer.
	Failure *client.CommandError
	// Denied is set if the access check has refused the request. It is the true reason, which the client may not learn.
	Denied error
	// AnsweredBy is the server to which the request was forwarded, if that server has answered. The request has then
	// passed that server's gate too.
	AnsweredBy string
	// Unanswered is set if the handler has written nothing, as after a panic.
	Unanswered bool
}

type requestKey struct{}

// requestOf returns the request that a handler is serving.
func requestOf(r *http.Request) *Request { return r.Context().Value(requestKey{}).(*Request) }

// attach returns the context in which q is served.
func (q *Request) attach(ctx context.Context) context.Context {
	return operation.WithInput(context.WithValue(access.With(ctx, q.Identity), requestKey{}, q), q.input)
}

func (d *API) newInput(route *operation.Route, name string, query url.Values) *operation.Input {
	return &operation.Input{Host: d.host, Route: route, Target: operation.Target{Name: name}, Query: query,
		Path: map[string]string{}, AuditArguments: map[string]string{}}
}

// addPathValues adds the values in the path of r, which has matched route.
func addPathValues(values map[string]string, route *operation.Route, r *http.Request) {
	for _, found := range pathParameter.FindAllStringSubmatch(route.Pattern, -1) {
		values[found[1]] = r.PathValue(found[1])
	}
}

// unknownRoute stands in for the row of a request that matches none. Only an admin learns that there is no such route,
// or may have the request passed to a newer server that knows it.
var unknownRoute = operation.Route{Action: access.ManageServers, Lookup: operation.NoLookup}

// ServeHTTP implements http.Handler. The request's context must carry an access.Identity, or the sender counts as a
// stranger.
func (d *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q := &Request{ForwardedBy: relay.ForwardedBy(r.Context())}
	q.Identity, _ = access.From(r.Context())
	q.Identity.At = cmp.Or(q.Identity.At, d.server.ID().String())
	q.Identity.For = cmp.Or(q.Identity.For, claimOf(r))
	r = r.WithContext(r.Context()) // a copy, because match and describe change it
	renameForce(q, r)
	route := d.match(r)
	d.describe(q, route, r)
	r = r.WithContext(q.attach(r.Context()))
	out := &outcomeWriter{ResponseWriter: w}
	defer func() {
		q.Outcome.Failure = cmp.Or(q.Outcome.Failure, q.input.Failure)
		out.note(&q.Outcome)
		d.finish(r, q)
	}()
	q.Outcome.Denied = d.authorize(r.Context(), q)
	if q.Outcome.Denied != nil {
		absent, err := deny(q, r.Method)
		operation.AnswerOrRefuse(out, absent, err)
		return
	}
	if isDirectCertificate(q) && r.Method != http.MethodGet && q.Route.Action != access.Enter && !q.Route.Frequent {
		d.opt.Logger.Info("command from another host", "addr", q.Identity.From, "name", q.Identity.Name, "command", r.URL.Path)
	}
	r = r.WithContext(d.beginAudit(r.Context(), q))
	if q.dropped != nil {
		operation.Refuse(out, q.dropped)
		return
	}
	if d.opt.Intercept != nil && d.opt.Intercept(out, r, q) {
		return
	}
	d.dispatch(out, r, route)
}

// finish is called once for each request, when its outcome is known.
func (d *API) finish(r *http.Request, q *Request) {
	if q.Outcome.Denied != nil && isDirectCertificate(q) {
		d.opt.Logger.Warn("command from another host refused", "addr", q.Identity.From, "role", q.Identity.Role, "name", q.Identity.Name,
			"command", r.URL.Path, "err", q.Outcome.Denied)
	}
	d.endAudit(q)
	if d.opt.Finished != nil {
		d.opt.Finished(q)
	}
}

// isDirectCertificate reports whether the holder of a certificate has sent the request to this server itself.
func isDirectCertificate(q *Request) bool {
	return q.Identity.Kind == access.Certificate && q.ForwardedBy.IsZero()
}

// match returns the route of r, or &unknownRoute, and sets the path values of r.
func (d *API) match(r *http.Request) *operation.Route {
	m := &matched{route: &unknownRoute}
	d.router.ServeHTTP(m, r)
	return m.route
}

// newRouter returns the router for match. Its handlers only say which route a request has.
func newRouter(routes []operation.Route) *http.ServeMux {
	router := http.NewServeMux()
	for i := range routes {
		router.HandleFunc(routes[i].Pattern, func(w http.ResponseWriter, _ *http.Request) { w.(*matched).route = &routes[i] })
	}
	return router
}

// matched receives a route from the router. It discards what the router answers to a request without one.
type matched struct{ route *operation.Route }

func (*matched) Header() http.Header         { return http.Header{} }
func (*matched) WriteHeader(int)             {}
func (*matched) Write(p []byte) (int, error) { return len(p), nil }

// describe fills in what r asks for. It leaves the body of r for the handler to read again.
func (d *API) describe(q *Request, route *operation.Route, r *http.Request) {
	q.Route = route
	name := r.PathValue("name")
	q.input = d.newInput(route, name, r.URL.Query())
	addPathValues(q.input.Path, route, r)
	if strings.Contains(route.Pattern, "/v1/servers/{server}/") {
		q.Server = r.PathValue("server")
	}
	if route.Pattern == passOnPattern { // the rights and the audit entry are those of the request that is passed on
		inner := &http.Request{Method: r.Method, URL: passedURL(r)}
		q.Route = d.match(inner)
		name = inner.PathValue("name")
		addPathValues(q.input.Path, q.Route, inner)
	}
	if q.Route.Request != nil && r.Body != nil {
		text, err := io.ReadAll(io.LimitReader(r.Body, operation.BodyMax))
		r.Body = rereadBody{io.MultiReader(bytes.NewReader(text), r.Body), r.Body}
		body := reflect.New(q.Route.Request).Interface()
		q.undecoded = cmp.Or(err, operation.ReadBody(bytes.NewReader(text), body))
		if q.undecoded == nil {
			q.Body = body
			q.DryRun = operation.IsDryRun(body)
		}
	}
	q.dropped = checkInput(q, r)
	q.DryRun = q.DryRun || q.dropped == nil && q.input.Has(operation.DryRun)
	q.input.DryRun = q.DryRun
	q.Needs = q.Route.NeedsOf(name, r.URL.Query(), q.Body)
}

// checkInput returns an error if the route would ignore a part of r, and removes the flags that are false from r. It
// leaves the page, the probes and the profiles alone, because browsers and monitors add parameters of their own. It
// does the same for a peer's GET, which may be a call of another release.
func checkInput(q *Request, r *http.Request) error {
	rt := q.Route
	if !strings.Contains(rt.Pattern, " /v1/") || r.Method == http.MethodGet && !q.ForwardedBy.IsZero() {
		return nil
	}
	query, err := rt.ReadQuery(r.URL.RawQuery)
	if err != nil {
		return err
	}
	if len(query) != len(q.input.Query) {
		q.input.Query = query
		r.URL = new(*r.URL)
		r.URL.RawQuery = query.Encode()
	}
	switch {
	case rt.Internal, rt.RequestMedia != "", r.Body == nil:
	case rt.Request == nil:
		var text bytes.Buffer
		err := operation.ReadBody(io.TeeReader(io.LimitReader(r.Body, operation.BodyMax), &text), new(operation.None))
		r.Body = rereadBody{io.MultiReader(&text, r.Body), r.Body}
		if err != nil {
			return fmt.Errorf("%w; this route takes no body, only parameters in the query", err)
		}
	case rt.Serve == nil && rt.Run == nil: // the program's handlers skip unknown fields
		return q.undecoded
	}
	return nil
}

// rereadBody is a request's body whose beginning has been read once.
type rereadBody struct {
	io.Reader
	io.Closer
}

// dispatch runs the handler of an admitted request.
func (d *API) dispatch(w http.ResponseWriter, r *http.Request, route *operation.Route) {
	serve := route.Serve
	if route.Run != nil && serve == nil {
		serve = func(w http.ResponseWriter, r *http.Request) { d.Serve(w, r, route.Handler) }
	}
	if h, ok := d.programHandlers.Load(route.Pattern); ok {
		serve = h.(http.HandlerFunc)
	}
	switch {
	case route == &unknownRoute && r.Method != http.MethodGet && path.Clean(r.URL.Path) != r.URL.Path:
		// A program would follow the router's redirect, so the DELETE of a snapshot ".." would remove its volume.
		operation.Refuse(w, fmt.Errorf("%w: the path %q has a name that is empty, or only dots", server.ErrBadRequest, r.URL.Path))
		return
	case route == &unknownRoute:
		d.router.ServeHTTP(w, r) // answers "not found" or "method not allowed", or redirects to the clean path
		return
	case serve == nil, route.Direct && !requestOf(r).ForwardedBy.IsZero():
		http.NotFound(w, r)
		return
	}
	if err := d.identify(r.Context(), requestOf(r)); err != nil {
		operation.Refuse(w, err)
		return
	}
	serve(w, r)
}

// Handle gives a row of programRoutes its handler. Until then the route answers "not found".
func (d *API) Handle(pattern string, h http.HandlerFunc) {
	for i := range d.routes {
		if d.routes[i].Pattern == pattern && d.routes[i].Serve == nil && d.routes[i].Run == nil {
			d.programHandlers.Store(pattern, h)
			return
		}
	}
	panic(fmt.Sprintf("blockrepl: bug: the table of routes has no row %q for the program to serve", pattern))
}

// outcomeWriter passes an answer on, and keeps its status and the body of a failure.
type outcomeWriter struct {
	http.ResponseWriter
	status  int
	failure []byte
}

func (w *outcomeWriter) WriteHeader(status int) {
	w.status = cmp.Or(w.status, status)
	w.ResponseWriter.WriteHeader(status)
}

func (w *outcomeWriter) Write(p []byte) (int, error) {
	w.status = cmp.Or(w.status, http.StatusOK)
	if w.status >= http.StatusBadRequest {
		w.failure = append(w.failure, p...)
	}
	return w.ResponseWriter.Write(p)
}

// Unwrap lets an http.ResponseController flush the answer.
func (w *outcomeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// note adds to o what the answer has shown.
func (w *outcomeWriter) note(o *Outcome) {
	o.Status = cmp.Or(w.status, http.StatusOK)
	o.Unanswered = w.status == 0
	o.AnsweredBy = w.Header().Get(client.ServerHeader)
	if o.Status < http.StatusBadRequest {
		return
	}
	o.Failure = new(client.CommandError)
	if err := json.Unmarshal(w.failure, o.Failure); err != nil || o.Failure.Text == "" {
		o.Failure = &client.CommandError{Text: http.StatusText(o.Status), Code: client.CodeRefused}
	}
}
