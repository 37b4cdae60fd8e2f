// Package relay carries requests between servers over their links. There are two kinds:
//
//   - A call is one server's own request to another. A [Route] declares it with its types. [Route.Call] asks one
//     server, and [Route.All] several. A call to this server is a Go call.
//   - [Relay.Forward] passes on an operator's request, so that any server accepts any command. It reaches the same
//     HTTP handler as a request to the peer's admin address. Calls pass neither that handler nor its slots.
//
// A request is sent at most once. After a [NoReplyError] or an [UnknownError] it may have taken effect, so a caller
// asks client.IsRefusal before it acts as if nothing had happened. A link without TLS carries only the
// routes that are declared Plain.
//
//	route.go    Route: declaring, calling and serving
//	all.go      asking several servers
//	encode.go   the bytes of a call
//	identity.go for whom a request is sent
//	errors.go   refusals and failures
//	forward.go  an operator's requests
//	relay.go    sending and receiving both kinds
//	long.go     requests without a time limit
//	bulk.go     requests that carry a volume's data
package relay

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/base/pending"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// askTimeout bounds a request on both servers.
	askTimeout = 2 * time.Minute
	// forwardedMax bounds the concurrent requests that peers have forwarded. Further ones are rejected as busy.
	forwardedMax = 64
	// answerMax bounds an answer, in bytes.
	answerMax = 16 << 20
)

// Config connects a Relay to its server.
type Config struct {
	Self  record.ServerID
	Links func() *peer.Links // first called after the server has started
	Clock func() replica.Time
	Wall  func() time.Time
	// Admit, if not nil, may delay or refuse a request to or from a peer. GET requests skip it.
	Admit func(ctx context.Context, l *peer.Link, path string) error
	// Serving, if not nil, is told of each call that this server serves. The function that it returns is called at the
	// call's end.
	Serving func(context.Context) (end func(ok bool))
	// Carry, if not nil, replaces the links in a test. It passes the peer's Relay to deliver, or returns an error.
	Carry func(ctx context.Context, to record.ServerID, deliver func(context.Context, *Relay)) error
}

// Relay sends requests to peers and serves theirs. It is safe for concurrent use.
type Relay struct {
	cfg       Config
	admin     atomic.Pointer[http.Handler] // nil until SetHandler
	classify  atomic.Pointer[Classifier]
	intercept atomic.Pointer[Interceptor]
	answers   pending.Answers[*wire.Answer]
	forwarded chan struct{} // one token per forwarded request that is being served
	teams     fair.Pool     // the forwarded requests again, by the projects of their senders
	long      longCalls

	mu       sync.RWMutex // guards handlers
	handlers []*handler
}

// New returns a Relay that serves nothing yet.
func New(cfg Config) *Relay {
	r := &Relay{cfg: cfg, forwarded: make(chan struct{}, forwardedMax)}
	r.SetClassifier(func(err error) (int, client.CommandError) {
		return http.StatusConflict, client.CommandError{Text: err.Error(), Code: client.OutcomeOf(err).Code()}
	})
	return r
}

// carry sends a request to a peer. An error means that no answer arrived.
func (r *Relay) carry(ctx context.Context, to record.ServerID, q *wire.Ask, long bool, allowed exemptions) (a *wire.Answer, err error) {
	switch {
	case r.cfg.Carry != nil:
		err = r.cfg.Carry(ctx, to, func(ctx context.Context, there *Relay) {
			in := newInbound(*q)
			a = there.serve(ctx, r.cfg.Self, there.handler(in.calls), in)
		})
		return a, err
	case long:
		return r.askLong(ctx, to, q)
	}
	return r.ask(ctx, to, q, allowed)
}

// ask sends one message and waits for its answer, for at most askTimeout.
func (r *Relay) ask(ctx context.Context, to record.ServerID, q *wire.Ask, allowed exemptions) (*wire.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	probe := *q
	if len(q.Body) <= answerMax { // a body this small always fits, so leave it out of the trial encoding
		probe.Body = nil
	}
	if _, err := wire.Encode(nil, &probe); err != nil { // an unencodable message would close the link
		return nil, fmt.Errorf("pass a command on to server %s: %w", to, err)
	}
	l, err := r.linkTo(to, allowed.plain)
	if err != nil {
		return nil, err
	}
	if err := r.admit(ctx, l, q, allowed); err != nil {
		return nil, &UnreachableError{err.Error(), admitAdvice, true}
	}
	q = addIdentity(ctx, q, l.Private())
	id, reply := r.answers.Ask()
	defer r.answers.Drop(id)
	q.ID = id
	send(l, q, q.Body, allowed.bulk)
	select {
	case a := <-reply:
		return a, nil
	case <-l.Done():
		return nil, &NoReplyError{fmt.Errorf("the link to server %s broke before it answered", to)}
	case <-ctx.Done():
		return nil, &NoReplyError{fmt.Errorf("server %s has not answered: %w", to, context.Cause(ctx))}
	}
}

// admitAdvice accompanies an error of Config.Admit.
const admitAdvice = "compare `blockrepl cert list --revoked` on the servers"

func (r *Relay) admit(ctx context.Context, l *peer.Link, q *wire.Ask, allowed exemptions) error {
	if r.cfg.Admit == nil || allowed.skipsAdmit || q.Method == http.MethodGet {
		return nil
	}
	return r.cfg.Admit(ctx, l, q.Path)
}

// NoLinkAdvice is the advice of an UnreachableError if nothing is known of why the server has no link.
const NoLinkAdvice = "start that server, or repair the network"

// linkTo returns the link to a peer if it can carry a request.
func (r *Relay) linkTo(to record.ServerID, plain bool) (*peer.Link, error) {
	l := r.cfg.Links().To(to)
	switch {
	case !r.cfg.Links().Knows(to):
		return nil, fmt.Errorf("server %[2]s knows no server %[1]s in the cluster", to, r.cfg.Self)
	case l == nil:
		return nil, &UnreachableError{fmt.Sprintf("no link from server %s to server %s", r.cfg.Self, to), NoLinkAdvice, false}
	case !l.Private() && !plain:
		return nil, errNeedsTLS(to)
	}
	return l, nil
}

// Passes reports whether every kind of request can currently be sent to a peer.
func (r *Relay) Passes(to record.ServerID) bool {
	_, err := r.linkTo(to, false)
	return err == nil
}

// Wait returns how long bytes have lately waited for the link to a peer.
func (r *Relay) Wait(to record.ServerID) time.Duration { return r.cfg.Links().Wait(to) }

// Receive handles a peer's message that belongs to no volume. It does not block.
func (r *Relay) Receive(l *peer.Link, m wire.Message) {
	switch m := m.(type) {
	case *wire.Ask:
		r.accept(l, m)
	case *wire.Answer:
		r.answers.Deliver(m.ID, m)
	}
}

// serveFairly is like serve, but refuses a forwarded request of a team that has used up its share of them.
func (r *Relay) serveFairly(ctx context.Context, from record.ServerID, h *handler, in *inbound) *wire.Answer {
	if h == nil {
		sender, _ := access.From(ctx)
		release, err := r.teams.Take(fair.Limit{Max: forwardedMax, What: "commands that a server carries out for other servers"}, sender.Team())
		if err != nil {
			return refuse(http.StatusServiceUnavailable, client.CommandError{Text: err.Error(), Next: "try again", Code: client.CodeRefused, Cause: client.CauseUnavailable})
		}
		defer release()
	}
	return r.serve(ctx, from, h, in)
}

// accept starts serving a peer's request, or rejects it.
func (r *Relay) accept(l *peer.Link, q *wire.Ask) {
	back := caller{link: l, id: q.ID}
	q, identify := takeIdentity(q, l.Private())
	reject := func(status int, text, next string) {
		back.answer(*refuse(status, client.CommandError{Text: text, Next: next, Code: client.CodeRefused}))
	}
	path, longName := splitName(q.Path)
	in := newInbound(wire.Ask{Method: q.Method, Path: path, Body: q.Body})
	h := r.handler(in.calls)
	slots := r.forwarded
	var allowed exemptions
	if h != nil {
		slots = h.slots
		allowed = h.exemptions
		back.bulk = h.bulk
	}
	if !l.Private() && !allowed.plain {
		e := errNeedsTLS(r.cfg.Self)
		reject(http.StatusForbidden, e.Why, e.Next)
		return
	}
	if strings.HasPrefix(q.Path, longPath) {
		r.acceptPoll(back, q)
		return
	}
	select {
	case slots <- struct{}{}:
	default:
		reject(http.StatusServiceUnavailable, fmt.Sprintf("server %s is already carrying out %d commands of other servers, which is its limit", r.cfg.Self, cap(slots)), "try again")
		return
	}
	admitted := func(ctx context.Context) bool {
		err := r.admit(ctx, l, q, allowed)
		if err != nil {
			reject(http.StatusForbidden, err.Error(), admitAdvice)
		}
		return err == nil
	}
	serve := func(ctx context.Context) *wire.Answer { return r.serveFairly(identify(ctx), l.Peer(), h, in) }
	if longName != "" {
		e := &longCall{asks: make(chan caller, 1), gone: make(chan struct{}, 1)}
		r.long.served.Store(longName, e)
		r.cfg.Links().Go(func(ctx context.Context) {
			defer func() { <-slots }()
			if admitted(ctx) && (q.Method == http.MethodGet || r.stillWanted(ctx, l, e)) {
				serveLong(ctx, e, back, serve)
			}
			if ctx.Err() == nil { // a stopping server must not refuse a last poll: the command may have taken effect
				r.long.served.Delete(longName)
			}
		})
		return
	}
	r.cfg.Links().Go(func(ctx context.Context) {
		defer func() { <-slots }()
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		if admitted(ctx) {
			back.answer(*serve(ctx))
		}
	})
}

// serve answers a peer's request with the route handler h. If h is nil, the request is an operator's and goes to the
// admin handler.
func (r *Relay) serve(ctx context.Context, from record.ServerID, h *handler, in *inbound) *wire.Answer {
	if h == nil {
		return r.serveForwarded(ctx, from, &in.Ask)
	}
	return r.serveCall(ctx, from, h, in)
}

// bounded replaces an answer that exceeds answerMax by an error. The error has no code, so that the caller does not
// take it for a refusal: the request has run.
func (r *Relay) bounded(a *wire.Answer) *wire.Answer {
	if len(a.Body) <= answerMax {
		return a
	}
	return refuse(http.StatusInternalServerError, client.CommandError{
		Text: fmt.Sprintf("the answer of server %s has more than %d bytes", r.cfg.Self, answerMax), Next: "ask it on its own host"})
}
