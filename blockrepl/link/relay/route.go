package relay

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: any code that needs something from a server. Does: calls the function that serves the route there,
// directly if that server is this one. Goes to: encode.go for the bytes; relay.go and long.go carry them.

// routeInboundMax bounds the concurrent calls of one route from peers. Every server of a cluster may send a few at once.
const routeInboundMax = 1024

// Route declares a call between servers. The package that serves it keeps it in a variable:
//
//	var loadRoute = relay.Route[LoadRequest, Load]{Path: "/peer/load"}
//
// A receiver ignores the fields that it does not know, so a later release may add some.
type Route[Request, Answer any] struct {
	// Path identifies the route, and may contain {name}; see On. A path that begins with "GET " declares a query.
	Path string
	// Long lifts the time limit, and cancels the call on the peer when the caller's context ends. Otherwise the peer
	// finishes a call that the caller has given up.
	Long bool
	// Plain allows the call over a link without TLS.
	Plain bool
	// SkipsAdmit exempts the call from Config.Admit. It is for calls that, like replication, must work whenever
	// there is a link.
	SkipsAdmit bool
	// Bulk is set if the requests or the answers carry a volume's data. They then share the link with the writes, in turns,
	// while all other calls go ahead of those.
	Bulk bool
	// Parameter, for a GET route, names the one URL parameter that holds the whole request as JSON.
	Parameter string

	volume  Volume
	timeout time.Duration
}

// Volume is the volume that a call is about. If ID is set, the call reaches only that volume, even if another volume
// has taken its name.
type Volume struct {
	Name string
	ID   record.VolumeID
}

// On returns a copy of the route whose calls are about the given volume. The serving function gets the volume from
// CallOf.
func (rt Route[Request, Answer]) On(name string, id record.VolumeID) Route[Request, Answer] {
	rt.volume = Volume{name, id}
	return rt
}

// Within returns the route with a time limit for each call.
func (rt Route[Request, Answer]) Within(limit time.Duration) Route[Request, Answer] {
	rt.timeout = limit
	return rt
}

// Call runs the route on a server. On this one it is a Go call, which returns the function's own error and shares
// the memory that q refers to. A peer's errors have these types:
//
//	*client.CommandError   the server refused, or failed halfway; it has the code of the function's error
//	*UnsupportedError      the server lacks the route
//	*UnreachableError      the request was not sent
//	*NoReplyError          the request was sent, and its outcome is unknown
//	*UnknownError          the server has answered, and the outcome is unknown even so
func (rt Route[Request, Answer]) Call(ctx context.Context, r *Relay, to record.ServerID, q Request) (a Answer, err error) {
	if rt.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = untyped(rt).limit(ctx, r, to)
		defer cancel()
	}
	if to == r.cfg.Self {
		h := r.handler(func(h *handler) bool { return h.path == rt.Path })
		if h == nil {
			return a, r.errNotReady()
		}
		return h.local.(func(context.Context, Call, Request) (Answer, error))(ctx, Call{From: to, Volume: rt.volume}, q)
	}
	err = untyped(rt).callPeer(ctx, r, to, q, &a)
	return a, err
}

// limit applies the route's time limit to a call.
func (rt untyped) limit(ctx context.Context, r *Relay, to record.ServerID) (context.Context, context.CancelFunc) {
	if rt.Bulk && to != r.cfg.Self && r.cfg.Carry == nil {
		return r.withinTransfer(ctx, to, rt.timeout)
	}
	return context.WithTimeout(ctx, rt.timeout)
}

// callPeer stores the peer's answer in the value that a points to.
func (rt untyped) callPeer(ctx context.Context, r *Relay, to record.ServerID, q, a any) error {
	ask, err := rt.encodeRequest(q)
	if err != nil {
		return fmt.Errorf("encode a request to server %s: %w", to, err)
	}
	reply, err := r.carry(ctx, to, ask, rt.Long, rt.exemptions())
	if err != nil {
		return err
	}
	if err = decodeReply(to, reply, a); hidesUnknownRoute(err) {
		return &UnsupportedError{to}
	}
	return err
}

// Command is like Call, but converts an error of a local call to the types that a peer's errors have. It is for a
// caller that branches on error codes.
func (rt Route[Request, Answer]) Command(ctx context.Context, r *Relay, to record.ServerID, q Request) (Answer, error) {
	a, err := rt.Call(ctx, r, to, q)
	if err != nil && to == r.cfg.Self {
		_, e := (*r.classify.Load())(err)
		return a, typed(&e)
	}
	return a, err
}

// Serve makes f the function that serves the route on this server.
func (rt Route[Request, Answer]) Serve(r *Relay, f func(context.Context, Request) (Answer, error)) {
	local := func(ctx context.Context, c Call, q Request) (a Answer, err error) {
		c.Path = rt.Path
		c.Request = q
		err = r.runCall(ctx, c, func(ctx context.Context) (err error) {
			a, err = f(ctx, q)
			return err
		})
		return a, err
	}
	remote := func(ctx context.Context, c Call, in *inbound) ([]byte, error) {
		var q Request
		if err := untyped(rt).decodeRequest(in, &q); err != nil {
			return nil, fmt.Errorf("server %s cannot decode the request: %w", r.cfg.Self, err)
		}
		a, err := local(ctx, c, q)
		if err != nil {
			return nil, err
		}
		return encodeAnswer(a)
	}
	untyped(rt).register(r, local, remote)
}

// runCall runs a route's function, inside the interceptor if there is one.
func (r *Relay) runCall(ctx context.Context, c Call, f func(context.Context) error) error {
	serve := func() (err error) {
		if r.cfg.Serving != nil {
			end := r.cfg.Serving(ctx)
			defer func() { end(err == nil) }()
		}
		return f(context.WithValue(orServer(ctx, c.From), callKey{}, c))
	}
	if around := r.intercept.Load(); around != nil && *around != nil {
		return (*around)(ctx, c, serve)
	}
	return serve()
}

// register adds the route's handler to the relay, in place of any earlier one.
func (rt untyped) register(r *Relay, local any, remote func(context.Context, Call, *inbound) ([]byte, error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.handlers = slices.DeleteFunc(r.handlers, func(h *handler) bool { return h.path == rt.Path })
	r.handlers = append(r.handlers, &handler{rt.Path, rt.exemptions(), make(chan struct{}, routeInboundMax), local, remote})
}

// exemptions holds a route's flags Plain, SkipsAdmit and Bulk, which exempt it from TLS, from Config.Admit, and from going
// ahead of the writes. It is zero for an operator's request.
type exemptions struct{ plain, skipsAdmit, bulk bool }

func (rt untyped) exemptions() exemptions { return exemptions{rt.Plain, rt.SkipsAdmit, rt.Bulk} }

// None is the request or the answer of a route that needs none.
type None struct{}

// Call tells a route's function about the call that it is serving. The function gets it from CallOf.
type Call struct {
	From   record.ServerID
	Volume Volume
	// Path is the path of the called route, and Request is the argument of the route's function.
	Path    string
	Request any
}

type callKey struct{}

// CallOf returns the call that ctx belongs to.
func CallOf(ctx context.Context) Call {
	c, _ := ctx.Value(callKey{}).(Call)
	return c
}

// handler is a route that this server serves.
type handler struct {
	path string
	exemptions
	slots  chan struct{} // one token per call from a peer
	local  any           // a func(context.Context, Call, Request) (Answer, error)
	remote func(context.Context, Call, *inbound) ([]byte, error)
}

// handler returns the first registered route handler that matches, or nil.
func (r *Relay) handler(matches func(*handler) bool) *handler {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if i := slices.IndexFunc(r.handlers, matches); i >= 0 {
		return r.handlers[i]
	}
	return nil
}

// serveCall answers a peer's call.
func (r *Relay) serveCall(ctx context.Context, from record.ServerID, h *handler, in *inbound) *wire.Answer {
	var body []byte
	volume, err := in.volume(h.path)
	if err == nil {
		body, err = h.remote(ctx, Call{From: from, Volume: volume}, in)
	}
	if _, hidden := errors.AsType[*UnsupportedError](err); hidden {
		return &wire.Answer{Status: http.StatusNotFound}
	}
	if err != nil {
		return refuse((*r.classify.Load())(err))
	}
	return r.bounded(&wire.Answer{Status: http.StatusOK, Body: body})
}

// Interceptor runs in place of a route's function, which it may run by calling serve. Tests use it to observe, delay
// or fail calls.
type Interceptor func(ctx context.Context, c Call, serve func() error) error

// Intercept passes all calls that this server serves through f, including its calls to itself. A nil f removes the
// interceptor.
func (r *Relay) Intercept(f Interceptor) { r.intercept.Store(&f) }
