package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: an operator's request that another server must run. Does: passes its bytes on. Goes to: that server's
// admin handler, as if the operator had sent it there.

// Forward sends an operator's request to a server, possibly this one, and returns the answer undecoded. It has no
// time limit, and canceling ctx cancels the request on the peer. An error means that no answer arrived.
// The request has the rights of the access.Identity in ctx, and none without one.
func (r *Relay) Forward(ctx context.Context, to record.ServerID, method, path string, body []byte) (status int, answer []byte, err error) {
	var a *wire.Answer
	q := &wire.Ask{Method: method, Path: path, Body: body}
	if to == r.cfg.Self {
		a = r.serveForwarded(ctx, to, q)
	} else if a, err = r.carry(ctx, to, q, true, exemptions{}); err != nil {
		return 0, nil, err
	}
	return int(a.Status), a.Body, nil
}

// Post forwards a command like Forward, but encodes the request and decodes the answer as JSON. It returns the same
// errors as Route.Call does for a peer.
func Post[Answer any](ctx context.Context, r *Relay, to record.ServerID, path string, request any) (a Answer, err error) {
	body, err := json.Marshal(request)
	if err != nil {
		return a, fmt.Errorf("encode request: %w", err)
	}
	return forwardDecoded[Answer](ctx, r, to, http.MethodPost, path, body)
}

// Get is like Post, but sends a GET request without a body.
func Get[Answer any](ctx context.Context, r *Relay, to record.ServerID, path string) (Answer, error) {
	return forwardDecoded[Answer](ctx, r, to, http.MethodGet, path, nil)
}

func forwardDecoded[Answer any](ctx context.Context, r *Relay, to record.ServerID, method, path string, body []byte) (a Answer, err error) {
	status, body, err := r.Forward(ctx, to, method, path, body)
	if err != nil {
		return a, err
	}
	err = DecodeForwarded(to, status, body, &a)
	return a, err
}

// DecodeForwarded decodes an answer that Forward has returned, or returns the error in it.
func DecodeForwarded(from record.ServerID, status int, body []byte, into any) error {
	return decodeReply(from, &wire.Answer{Status: uint16(status), Body: body}, into)
}

// SetHandler sets the admin handler that serves forwarded requests.
func (r *Relay) SetHandler(h http.Handler) { r.admin.Store(&h) }

// serveForwarded runs a request through the admin handler.
func (r *Relay) serveForwarded(ctx context.Context, from record.ServerID, q *wire.Ask) *wire.Answer {
	admin := r.admin.Load()
	if admin == nil {
		return refuse(http.StatusServiceUnavailable, *r.errNotReady())
	}
	w := &answerWriter{header: http.Header{}, status: http.StatusOK}
	req, err := http.NewRequestWithContext(context.WithValue(ctx, forwarderKey{}, from), q.Method, "http://blockrepl"+q.Path, bytes.NewReader(q.Body))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	} else {
		req.Header.Set("Content-Type", "application/json")
		(*admin).ServeHTTP(w, req)
	}
	return r.bounded(&wire.Answer{Status: uint16(min(w.status, math.MaxUint16)), Body: w.body.Bytes()})
}

// answerWriter keeps an answer in memory.
type answerWriter struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (a *answerWriter) Header() http.Header    { return a.header }
func (a *answerWriter) WriteHeader(status int) { a.status = status }
func (a *answerWriter) Write(p []byte) (int, error) {
	if a.body.Len() > answerMax {
		return 0, fmt.Errorf("write answer: %d bytes are too many", a.body.Len()+len(p))
	}
	return a.body.Write(p)
}
