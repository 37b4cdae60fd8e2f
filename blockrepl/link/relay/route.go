package relay

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a peer's request that is no admin request. Does: passes it to a function that learns who sent it.
// Goes to: the packages of the server that talk to their like on other servers.

// routeInboundMax bounds the concurrent requests to one route. Every server of a cluster may send a few at once.
const routeInboundMax = 1024

type route struct {
	serve func(ctx context.Context, from record.ServerID, body []byte) (any, error)
	busy  chan struct{} // one token per request
}

// Route serves the requests that peers Post to path. No admin address reaches it, and it needs no admin handler.
// It must be called before the links start.
func Route[Request, Answer any](r *Relay, path string, serve func(ctx context.Context, from record.ServerID, q *Request) (Answer, error)) {
	if r.routes == nil {
		r.routes = map[string]*route{}
	}
	r.routes[path] = &route{busy: make(chan struct{}, routeInboundMax), serve: func(ctx context.Context, from record.ServerID, body []byte) (any, error) {
		var q Request // unknown fields are allowed, for peers of later versions
		if err := json.Unmarshal(body, &q); err != nil {
			return nil, fmt.Errorf("decode request: %w", err)
		}
		return serve(ctx, from, &q)
	}}
}

// acceptRoute starts serving a request to a route, and reports whether there is one for it.
func (r *Relay) acceptRoute(l *peer.Link, q *wire.Ask) bool {
	to := r.routes[q.Path]
	if to == nil {
		return false
	}
	reply := func(answer any, err error) {
		status := uint16(http.StatusOK)
		if err != nil {
			status, answer = http.StatusConflict, client.CommandError{Text: err.Error(), Code: client.CodeRefused}
		}
		body, _ := json.Marshal(answer) // the caller rejects an empty body
		l.Send(0, &wire.Answer{ID: q.ID, Status: status, Body: body})
	}
	select {
	case to.busy <- struct{}{}:
	default:
		reply(nil, fmt.Errorf("server %s is busy", r.cfg.Self))
		return true
	}
	r.cfg.Links().Go(func(ctx context.Context) {
		defer func() { <-to.busy }()
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		if err := r.admit(ctx, l, &wire.Ask{Method: http.MethodPost, Path: q.Path}); err != nil { // a route ignores the method
			reply(nil, err)
			return
		}
		reply(to.serve(ctx, l.Peer(), q.Body))
	})
	return true
}
