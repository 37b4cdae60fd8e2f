// Package relay carries admin requests between servers over their peer links, so
// that the operator can send any command to any server. A relayed request reaches
// the same HTTP handler as one sent to the peer's admin address.
//
// Callers use [Get], [Post] and [PostLong]. A request is sent at most once. After a
// [NoReplyError] its outcome is unknown. Only private links carry requests.
package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pending"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// askTimeout bounds a relayed request on both servers.
	askTimeout = 2 * time.Minute
	// inboundMax bounds the concurrent requests from peers. Further ones are rejected as busy.
	inboundMax = 64
	// answerMax bounds a relayed answer, in bytes.
	answerMax = 16 << 20
)

// UnreachableError explains why a request was not sent, and how to fix that.
type UnreachableError struct {
	Why, Next string
	Linked    bool // a link exists, but cannot carry requests
}

// Error returns the reason and the advice in one line.
func (e *UnreachableError) Error() string { return e.Why + ": " + e.Next }

// Config connects a Relay to its server.
type Config struct {
	Self  record.ServerID
	Links func() *peer.Links // first called after the server has started
	Clock func() replica.Time
	Wall  func() time.Time
	// Admit, if not nil, may delay or refuse a command to or from a peer. Queries pass without it.
	Admit func(ctx context.Context, l *peer.Link, path string) error
}

// Relay sends requests to peers and serves theirs. It is safe for concurrent use.
type Relay struct {
	cfg     Config
	handler atomic.Pointer[http.Handler] // nil until SetHandler
	answers pending.Answers[*wire.Answer]
	busy    chan struct{} // one token per inbound request
	long    longCalls
	routes  map[string]*route // by path; see Route
}

// New returns a Relay that rejects inbound requests until SetHandler is called.
func New(cfg Config) *Relay { return &Relay{cfg: cfg, busy: make(chan struct{}, inboundMax)} }

// Ask sends a request to the admin handler of a server, possibly this one, and returns its answer undecoded.
// An error means that no answer arrived.
func (r *Relay) Ask(ctx context.Context, to record.ServerID, method, path string, body []byte) (status int, answer []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	q := &wire.Ask{Method: method, Path: path, Body: body}
	if _, err := wire.Encode(nil, q); err != nil { // an unencodable message would close the link
		return 0, nil, fmt.Errorf("pass a command on to server %s: %w", to, err)
	}
	if to == r.cfg.Self {
		a := r.serve(ctx, q)
		return int(a.Status), a.Body, nil
	}
	l, err := r.linkTo(to)
	if err != nil {
		return 0, nil, err
	}
	if err := r.admit(ctx, l, q); err != nil {
		return 0, nil, &UnreachableError{err.Error(), admitAdvice, true}
	}
	id, reply := r.answers.Ask()
	defer r.answers.Drop(id)
	q.ID = id
	l.Send(0, q)
	select {
	case a := <-reply:
		return int(a.Status), a.Body, nil
	case <-l.Done():
		return 0, nil, &NoReplyError{fmt.Errorf("the link to server %s broke before it answered", to)}
	case <-ctx.Done():
		return 0, nil, &NoReplyError{fmt.Errorf("server %s has not answered: %w", to, ctx.Err())}
	}
}

// admitAdvice accompanies an error of Config.Admit.
const admitAdvice = "compare `blockrepl cert revoked` on the servers"

func (r *Relay) admit(ctx context.Context, l *peer.Link, q *wire.Ask) error {
	if r.cfg.Admit == nil || q.Method == http.MethodGet {
		return nil
	}
	return r.cfg.Admit(ctx, l, q.Path)
}

// NoReplyError means that a request was sent but not answered. It may have been executed.
type NoReplyError struct{ why error }

func (e *NoReplyError) Error() string { return e.why.Error() }
func (e *NoReplyError) Unwrap() error { return e.why }

// linkTo returns the link to a peer if it can carry requests.
func (r *Relay) linkTo(to record.ServerID) (*peer.Link, error) {
	l := r.cfg.Links().To(to)
	switch {
	case !r.cfg.Links().Knows(to):
		return nil, fmt.Errorf("server %[2]s knows no server %[1]s in the cluster", to, r.cfg.Self)
	case l == nil:
		return nil, &UnreachableError{fmt.Sprintf("no link from server %s to server %s", r.cfg.Self, to), "start it, or repair the network", false}
	case !l.Private():
		return nil, &UnreachableError{fmt.Sprintf("server %s takes commands from other servers only over TLS", to), "configure [peer_tls], or type the command on its own host", true}
	}
	return l, nil
}

// Passes reports whether a request can currently be relayed to a peer.
func (r *Relay) Passes(to record.ServerID) bool {
	_, err := r.linkTo(to)
	return err == nil
}

// Receive handles a peer's message that belongs to no volume. It does not block.
func (r *Relay) Receive(l *peer.Link, m wire.Message) {
	switch m := m.(type) {
	case *wire.Ask:
		r.accept(l, m)
	case *wire.Answer:
		r.answers.Deliver(m.ID, m)
	}
}

// accept starts serving a peer's request, or rejects it.
func (r *Relay) accept(l *peer.Link, q *wire.Ask) {
	answerError := func(status int, e client.CommandError) {
		body, _ := json.Marshal(e) // strings only
		l.Send(0, &wire.Answer{ID: q.ID, Status: uint16(status), Body: body})
	}
	refuse := func(status int, text, next string) {
		answerError(status, client.CommandError{Text: text, Next: next, Code: client.CodeRefused})
	}
	if !l.Private() {
		refuse(http.StatusForbidden, fmt.Sprintf("server %s takes commands from other servers only over TLS", r.cfg.Self), "configure [peer_tls], or type the command on its own host")
		return
	}
	if r.acceptRoute(l, q) {
		return
	}
	if strings.HasPrefix(q.Path, longPath) {
		if !r.long.poll(l, q) && q.Method != http.MethodDelete {
			answerError(http.StatusNotFound, client.CommandError{Code: client.CodeTimeout, Next: "look at its log and at `blockrepl status` before you type the command again",
				Text: fmt.Sprintf("the outcome is unknown: server %s does not carry out this command any more", r.cfg.Self)})
		}
		return
	}
	select {
	case r.busy <- struct{}{}:
	default:
		refuse(http.StatusServiceUnavailable, fmt.Sprintf("server %s carries out %d commands of other servers", r.cfg.Self, inboundMax), "try again")
		return
	}
	admitted := func(ctx context.Context) bool {
		err := r.admit(ctx, l, q)
		if err != nil {
			refuse(http.StatusForbidden, err.Error(), admitAdvice)
		}
		return err == nil
	}
	if path, name := splitName(q.Path); name != "" {
		e := r.long.begin(name)
		r.cfg.Links().Go(func(ctx context.Context) {
			defer func() { <-r.busy }()
			if admitted(ctx) && (q.Method == http.MethodGet || r.stillWanted(ctx, l, e)) {
				r.serveLong(ctx, e, caller{l, q.ID}, &wire.Ask{Method: q.Method, Path: path, Body: q.Body})
			}
			if ctx.Err() == nil { // a stopping server must not refuse a last poll: the command may have taken effect
				r.long.end(name)
			}
		})
		return
	}
	r.cfg.Links().Go(func(ctx context.Context) {
		defer func() { <-r.busy }()
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		if admitted(ctx) {
			l.Send(0, r.serve(ctx, q))
		}
	})
}

// SetHandler sets the admin handler that serves relayed requests.
func (r *Relay) SetHandler(h http.Handler) { r.handler.Store(&h) }

// serve runs a request through the local handler.
func (r *Relay) serve(ctx context.Context, q *wire.Ask) *wire.Answer {
	a := &answerWriter{header: http.Header{}, status: http.StatusOK}
	req, err := http.NewRequestWithContext(ctx, q.Method, "http://blockrepl"+q.Path, bytes.NewReader(q.Body))
	handler := r.handler.Load()
	switch {
	case err != nil:
		http.Error(a, err.Error(), http.StatusBadRequest)
	case handler == nil:
		a.status = http.StatusServiceUnavailable
		_ = json.NewEncoder(&a.body).Encode(client.CommandError{ // into memory
			Text: fmt.Sprintf("server %s takes no commands yet", r.cfg.Self), Next: "try again", Code: client.CodeRefused})
	default:
		req.Header.Set("Content-Type", "application/json")
		(*handler).ServeHTTP(a, req)
	}
	if a.body.Len() > answerMax {
		a.status = http.StatusInternalServerError
		a.body.Reset()
		_ = json.NewEncoder(&a.body).Encode(client.CommandError{ // into memory
			Text: fmt.Sprintf("the answer of server %s has more than %d bytes", r.cfg.Self, answerMax), Next: "ask it on its own host"})
	}
	return &wire.Answer{ID: q.ID, Status: uint16(min(a.status, math.MaxUint16)), Body: a.body.Bytes()}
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
