package relay

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a relayed command that may take hours, such as a restore. Does: runs it as a long call, which
// the caller polls. Goes to: relay.go, as ordinary requests.
//
//	POST /v1/…?errand=NAME     returns the answer, or 202 if still running
//	GET /v1/errands/NAME       polls likewise, over any link
//	DELETE /v1/errands/NAME    cancels the call; not answered
//
// "errand" is the name for a long call in the released protocol.

const (
	longKey  = "errand="
	longPath = "/v1/errands/"
	// keepAlive is how long a poll waits before it is answered with 202.
	keepAlive = 20 * time.Second
	// orphanTimeout is how long a call continues without being polled, as when the link is down.
	orphanTimeout = time.Minute
	// pollRetry is the pause after a failed poll.
	pollRetry = time.Second
)

// longCalls tracks the long calls that this server is serving.
type longCalls struct {
	started atomic.Uint64 // counts outgoing calls, to name them
	served  sync.Map      // the name that the caller chose → *longCall
}

type longCall struct {
	asks chan caller   // polls; capacity 1, since the caller sends one at a time
	gone chan struct{} // cancellation; capacity 1
}

// caller is the return address of a request or poll.
type caller struct {
	link *peer.Link
	id   uint64
	bulk bool // of the route
}

func (a caller) answer(m wire.Answer) {
	m.ID = a.id
	send(a.link, &m, m.Body, a.bulk)
}

// askLong is ask without a time limit. Canceling ctx cancels the request on the peer.
func (r *Relay) askLong(ctx context.Context, to record.ServerID, q *wire.Ask) (*wire.Answer, error) {
	name := fmt.Sprintf("%v-%x-%x", r.cfg.Self, r.cfg.Wall().UnixNano(), r.long.started.Add(1))
	a, err := r.ask(ctx, to, &wire.Ask{Method: q.Method, Path: withParameter(q.Path, longKey+name), Body: q.Body}, exemptions{})
	begun := false
	lastReply := r.cfg.Clock()
	for ctx.Err() == nil {
		switch {
		case err == nil && a.Status == http.StatusAccepted:
			begun = true
			lastReply = r.cfg.Clock()
		case err == nil || !begun || r.cfg.Clock().Sub(lastReply) > orphanTimeout:
			if begun {
				r.cancelLong(to, name)
			}
			if begun && err != nil {
				err = &NoReplyError{err}
			}
			return a, err
		default:
			clock.Sleep(ctx, pollRetry)
		}
		a, err = r.ask(ctx, to, &wire.Ask{Method: http.MethodGet, Path: longPath + name}, exemptions{})
	}
	r.cancelLong(to, name)
	if begun || err == nil { // the call was sent, so its outcome is unknown, even if the last poll was not sent
		err = &NoReplyError{fmt.Errorf("server %s has not answered: %w", to, ctx.Err())}
	}
	return nil, err
}

// cancelLong tells the peer to cancel and forget a long call. If the message is lost, the peer drops the call after
// orphanTimeout.
func (r *Relay) cancelLong(to record.ServerID, name string) {
	if l, err := r.linkTo(to, false); err == nil {
		l.Send(0, &wire.Ask{Method: http.MethodDelete, Path: longPath + name})
	}
}

// withParameter appends key=value to the query of a path.
func withParameter(path, parameter string) string {
	if strings.Contains(path, "?") {
		return path + "&" + parameter
	}
	return path + "?" + parameter
}

// splitName removes a long call's name from a path. name is "" for an ordinary request.
func splitName(path string) (plain, name string) {
	i := strings.LastIndex(path, longKey)
	if i < 1 || strings.ContainsAny(path[i:], "&") {
		return path, ""
	}
	return path[:i-1], path[i+len(longKey):]
}

// acceptPoll delivers a poll or a cancellation to its long call.
func (r *Relay) acceptPoll(back caller, q *wire.Ask) {
	found, _ := r.long.served.Load(strings.TrimPrefix(q.Path, longPath))
	e, _ := found.(*longCall)
	switch {
	case e == nil && q.Method == http.MethodDelete:
	case e == nil:
		back.answer(*refuse(http.StatusNotFound, client.CommandError{Code: client.CodeTimeout, Next: "look at its log and at `blockrepl status` before you type the command again",
			Text: fmt.Sprintf("the outcome is unknown: server %s does not carry out this command any more", r.cfg.Self)}))
	case q.Method == http.MethodDelete:
		clock.Signal(e.gone)
	default:
		select {
		case e.asks <- back:
		default: // the previous poll is still queued; the caller retries
		}
	}
}

// stillWanted reports whether the caller still waits for a command, which may have lain in a buffer while this server
// was paused or cut off. It makes one round trip to the caller. A link delivers in order, so an earlier cancellation
// arrives before the answer.
func (r *Relay) stillWanted(ctx context.Context, l *peer.Link, e *longCall) bool {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	id, reply := r.answers.Ask()
	defer r.answers.Drop(id)
	l.Send(0, &wire.Ask{ID: id, Method: http.MethodGet, Path: longPath}) // serves as a ping: every release answers that it has no such call
	select {
	case <-reply:
		return len(e.gone) == 0
	case <-l.Done():
	case <-ctx.Done():
	}
	return false
}

// serveLong runs a command until its answer is delivered or the caller stops polling.
func serveLong(ctx context.Context, e *longCall, first caller, serve func(context.Context) *wire.Answer) {
	done := make(chan *wire.Answer, 1)
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	work.Go(func() { done <- serve(ctx) })
	turn := time.NewTimer(keepAlive)
	defer turn.Stop()
	var end *wire.Answer
	for waits, long := &first, false; ; {
		if end != nil && waits != nil {
			waits.answer(*end)
			waits = nil
			if !long {
				return
			}
			turn.Reset(orphanTimeout) // keep the answer for another poll, because it may be lost if the link breaks
		}
		select {
		case end = <-done:
		case next := <-e.asks:
			waits = &next
			turn.Reset(keepAlive)
		case <-turn.C:
			if waits == nil {
				return
			}
			waits.answer(wire.Answer{Status: http.StatusAccepted})
			waits = nil
			long = true
			turn.Reset(orphanTimeout)
		case <-e.gone:
			return
		case <-ctx.Done():
			return
		}
	}
}
