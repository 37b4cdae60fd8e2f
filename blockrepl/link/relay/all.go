package relay

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: any code that needs something from several servers. Does: asks them in parallel, and keeps each
// server's error. Goes to: Route.Call, or the caller's function.

// Reply is the outcome of a call to one server.
type Reply[Answer any] struct {
	From   record.ServerID
	Answer Answer // zero after a peer's error
	Err    error
}

// Replies has one Reply for each server that was asked.
type Replies[Answer any] []Reply[Answer]

// All calls the route on several servers, and returns their replies in the order of servers.
func (rt Route[Request, Answer]) All(ctx context.Context, r *Relay, servers []record.ServerID, q Request) Replies[Answer] {
	return AskAll(ctx, servers, func(ctx context.Context, to record.ServerID) (Answer, error) { return rt.Call(ctx, r, to, q) })
}

// Each is like All, but yields the answers as they arrive, and skips the servers that fail. A caller that stops
// early cancels the remaining calls.
func (rt Route[Request, Answer]) Each(ctx context.Context, r *Relay, servers []record.ServerID, q Request) iter.Seq2[record.ServerID, Answer] {
	return func(yield func(record.ServerID, Answer) bool) {
		for reply := range AskEach(ctx, servers, func(ctx context.Context, to record.ServerID) (Answer, error) { return rt.Call(ctx, r, to, q) }) {
			if reply.Err == nil && !yield(reply.From, reply.Answer) {
				return
			}
		}
	}
}

// AskEach is like AskAll, but yields the replies as they arrive. A caller that stops early cancels the remaining calls.
func AskEach[Answer any](ctx context.Context, servers []record.ServerID, ask func(context.Context, record.ServerID) (Answer, error)) iter.Seq[Reply[Answer]] {
	return func(yield func(Reply[Answer]) bool) {
		var calls sync.WaitGroup
		defer calls.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		start := func(f func(context.Context)) bool {
			calls.Go(func() { f(ctx) })
			return true
		}
		Gather(context.WithoutCancel(ctx), start, servers, ask)(yield)
	}
}

// AskAll calls ask for each server in parallel, and returns the replies in the order of servers. Use it in place of
// Route.All when the request depends on the server.
func AskAll[Answer any](ctx context.Context, servers []record.ServerID, ask func(context.Context, record.ServerID) (Answer, error)) Replies[Answer] {
	replies := make(Replies[Answer], len(servers))
	var calls sync.WaitGroup
	for i, id := range servers {
		calls.Go(func() {
			a, err := ask(ctx, id)
			replies[i] = Reply[Answer]{id, a, err}
		})
	}
	calls.Wait()
	return replies
}

// Gather asks each server in a goroutine that start provides, and yields the replies as they arrive, until ctx ends.
// The calls have the context of start, so they may outlast the caller. start returns false to skip a call.
func Gather[Answer any](ctx context.Context, start func(func(context.Context)) bool, servers []record.ServerID,
	ask func(context.Context, record.ServerID) (Answer, error)) iter.Seq[Reply[Answer]] {
	return func(yield func(Reply[Answer]) bool) {
		replies := make(chan Reply[Answer], len(servers))
		asked := 0
		for _, id := range servers {
			call := func(ctx context.Context) {
				a, err := ask(ctx, id)
				replies <- Reply[Answer]{id, a, err}
			}
			if start(call) {
				asked++
			}
		}
		for range asked {
			select {
			case reply := <-replies:
				if !yield(reply) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// Answers returns the answers of the servers that have succeeded.
func (rs Replies[Answer]) Answers() map[record.ServerID]Answer {
	answers := map[record.ServerID]Answer{}
	for _, r := range rs {
		if r.Err == nil {
			answers[r.From] = r.Answer
		}
	}
	return answers
}

// Failed returns the names of the servers whose call has failed.
func (rs Replies[Answer]) Failed() (servers []string) {
	for _, r := range rs {
		if r.Err != nil {
			servers = append(servers, r.From.String())
		}
	}
	return servers
}

// Err returns the servers' errors in one line, or nil. errors.Is and errors.As find each of them, so their codes
// survive. A server that did not answer counts only if none has refused, since a refusal settles the outcome.
// The error says nothing about the servers that have succeeded: the caller of a command must undo or report their part.
func (rs Replies[Answer]) Err() error {
	errs := make([]error, len(rs))
	for i := range rs {
		errs[i] = rs[i].Err
	}
	return joinErrors(errs)
}

func joinErrors(errs []error) error {
	var texts []string
	var refusals, silences []error
	for _, err := range errs {
		if err == nil || slices.Contains(texts, err.Error()) {
			continue
		}
		texts = append(texts, err.Error())
		if _, silent := errors.AsType[*NoReplyError](err); silent {
			silences = append(silences, err)
		} else {
			refusals = append(refusals, err)
		}
	}
	switch {
	case len(texts) == 0:
		return nil
	case len(refusals) == 0:
		return &severalErrors{strings.Join(texts, "; "), silences}
	}
	return &severalErrors{strings.Join(texts, "; "), refusals}
}

type severalErrors struct {
	text   string
	causes []error
}

func (e *severalErrors) Error() string   { return e.text }
func (e *severalErrors) Unwrap() []error { return e.causes }
