package relay

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/peer"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command that another server passes on, and that may take hours, as a restore. Does: carries it out,
// and says now and then that it goes on. Goes to: relay.go, by the messages that it has for every command.
//
//	POST /v1/…?errand=NAME     is answered, or 202: it goes on
//	GET /v1/errands/NAME       the same, again and again, also over another link
//	DELETE /v1/errands/NAME    nobody waits for it any more; there is no answer
//
// An older server overlooks the name. Then it answers within askTimeout, or not at all.

const (
	longKey  = "errand="
	longPath = "/v1/errands/"
	// keepAlive is after how long an errand says that it goes on.
	keepAlive = 20 * time.Second
	// orphanTimeout is how long an errand goes on while nobody asks for it: the link may be broken.
	orphanTimeout = time.Minute
	// pollRetry is the wait before it is asked for behind a link that broke.
	pollRetry = time.Second
)

// errands are those that this server carries out for others.
type longCalls struct {
	started atomic.Uint64 // counts those that this server gave to others

	mu   sync.Mutex           // guards what follows
	list map[string]*longCall // by the name that the asking server gave
}

type longCall struct {
	asks chan caller   // capacity 1: one server asks, and waits for the answer
	gone chan struct{} // capacity 1; has one when nobody waits for it any more
}

// caller is a question that wants an answer.
type caller struct {
	link *peer.Link
	id   uint64
}

func (a caller) answer(m wire.Answer) {
	m.ID = a.id
	a.link.Send(0, &m)
}

// AskLong is Ask for what may take any time. What the other server does ends with ctx.
func (r *Relay) AskLong(ctx context.Context, to record.ServerID, method, path string, body []byte) (status int, answer []byte, err error) {
	if to == r.cfg.Self {
		a := r.serve(ctx, &wire.Ask{Method: method, Path: path, Body: body})
		return int(a.Status), a.Body, nil
	}
	first := "?"
	if strings.Contains(path, first) {
		first = "&"
	}
	name := fmt.Sprintf("%v-%x-%x", r.cfg.Self, r.cfg.Wall().UnixNano(), r.long.started.Add(1))
	status, answer, err = r.Ask(ctx, to, method, path+first+longKey+name, body)
	begun, lastReply := false, r.cfg.Clock()
	for ctx.Err() == nil {
		switch {
		case err == nil && status == http.StatusAccepted:
			begun, lastReply = true, r.cfg.Clock()
		case err == nil || !begun || r.cfg.Clock().Sub(lastReply) > orphanTimeout:
			if begun {
				r.cancelLong(to, name)
			}
			if begun && err != nil {
				err = &NoReplyError{err}
			}
			return status, answer, err
		default:
			clock.Sleep(ctx, pollRetry)
		}
		status, answer, err = r.Ask(ctx, to, http.MethodGet, longPath+name, nil)
	}
	r.cancelLong(to, name)
	if err == nil {
		err = ctx.Err()
	}
	return 0, nil, err
}

// cancelLong tells the other server that nobody waits for an errand. If it does not hear that, it finds out.
func (r *Relay) cancelLong(to record.ServerID, name string) {
	if l, err := r.linkTo(to); err == nil {
		l.Send(0, &wire.Ask{Method: http.MethodDelete, Path: longPath + name})
	}
}

// splitName takes the name of an errand from the path of a question; "": it is none.
func splitName(path string) (plain, name string) {
	i := strings.LastIndex(path, longKey)
	if i < 1 || strings.ContainsAny(path[i:], "&") {
		return path, ""
	}
	return path[:i-1], path[i+len(longKey):]
}

func (s *longCalls) begin(name string) *longCall {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.list == nil {
		s.list = map[string]*longCall{}
	}
	e := &longCall{make(chan caller, 1), make(chan struct{}, 1)}
	s.list[name] = e
	return e
}

func (s *longCalls) find(name string) *longCall {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.list[name]
}

func (s *longCalls) end(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.list, name)
}

// again takes a question for an errand that is under linkTo. It reports whether there is one.
func (s *longCalls) poll(l *peer.Link, q *wire.Ask) bool {
	e := s.find(strings.TrimPrefix(q.Path, longPath))
	if e == nil {
		return false
	}
	if q.Method == http.MethodDelete {
		select {
		case e.gone <- struct{}{}:
		default:
		}
		return true
	}
	select {
	case e.asks <- caller{l, q.ID}:
	default: // the last one is not taken yet; this one comes again
	}
	return true
}

// serveLong carries out a command until it is done and its end was told, or nobody asks for it any more.
func (r *Relay) serveLong(ctx context.Context, e *longCall, first caller, q *wire.Ask) {
	done := make(chan *wire.Answer, 1)
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	work.Go(func() { done <- r.serve(ctx, q) })
	turn := time.NewTimer(keepAlive)
	defer turn.Stop()
	var end *wire.Answer
	for waits, long := &first, false; ; {
		if end != nil && waits != nil {
			waits.answer(*end)
			if waits = nil; !long {
				return
			}
			turn.Reset(orphanTimeout) // the answer may be lost with its link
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
			waits, long = nil, true
			turn.Reset(orphanTimeout)
		case <-e.gone:
			return
		case <-ctx.Done():
			return
		}
	}
}
