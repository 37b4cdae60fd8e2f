package scrub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: ask.go, and the link to a server of 0.4.0. Does: carries the routes as that release does: in a wire.Scrub
// of the volume, whose body is the request's JSON with the route's name in the field "do". Goes to: answer.go.
//
// Delete this file together with wire.CanCallByPath.

// refusal is the answer to a request that has failed.
type refusal struct {
	Err string `json:"err,omitempty"`
}

func (rt route[Request, Answer]) sendAsMessage(ctx context.Context, s *Scrubber, l Transport, q Request) (a Answer, err error) {
	body, err := json.Marshal(q)
	if err != nil {
		return a, fmt.Errorf("encode request: %w", err)
	}
	id, reply := s.replies.Ask()
	defer s.replies.Drop(id)
	l.Send(s.tag, &wire.Scrub{ID: id, Body: fmt.Appendf(nil, `{"do":%q,%s`, rt.name, body[1:])})
	select {
	case body = <-reply:
	case <-l.Done():
		return a, errNoLink
	case <-ctx.Done():
		return a, fmt.Errorf("it did not answer: %w", ctx.Err())
	}
	var refused refusal
	if err := errors.Join(json.Unmarshal(body, &refused), json.Unmarshal(body, &a)); err != nil {
		return a, fmt.Errorf("decode its answer: %w", err)
	}
	if refused.Err != "" {
		return a, errors.New(refused.Err)
	}
	return a, nil
}

// Receive handles a message of a server of 0.4.0 without blocking.
func (s *Scrubber) Receive(from Transport, m *wire.Scrub) {
	if m.Reply {
		s.replies.Deliver(m.ID, m.Body)
		return
	}
	var head struct{ Do string }
	_ = json.Unmarshal(m.Body, &head) // a malformed body selects no route
	switch head.Do {
	case fetchRoute.name:
		fetchRoute.receive(s, from, m)
	case readRoute.name:
		readRoute.receive(s, from, m)
	case ballotRoute.name:
		ballotRoute.receive(s, from, m)
	case settleRoute.name:
		settleRoute.receive(s, from, m)
	case rottingRoute.name:
		rottingRoute.receive(s, from, m)
	default:
		s.reply(from, m.ID, nil, fmt.Errorf("that server does not know the request %q", head.Do))
	}
}

func (rt route[Request, Answer]) receive(s *Scrubber, from Transport, m *wire.Scrub) {
	var q Request
	if err := json.Unmarshal(m.Body, &q); err != nil {
		s.reply(from, m.ID, nil, fmt.Errorf("decode request: %w", err))
		return
	}
	rt.start(s, from.Peer(), q, func(a Answer, err error) { s.reply(from, m.ID, a, err) })
}

func (s *Scrubber) reply(to Transport, id uint64, answer any, err error) {
	if err != nil {
		answer = refusal{err.Error()}
	}
	body, _ := json.Marshal(answer) // the answers hold only plain values, so they always encode
	to.Send(s.tag, &wire.Scrub{ID: id, Reply: true, Body: body})
}
