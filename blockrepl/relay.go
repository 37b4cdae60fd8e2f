package blockrepl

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

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/peer"
	"github.com/blockrepl/blockrepl/blockrepl/pending"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command that another server must carry out. Does: passes it on over the link to that
// server, as it would come to its admin address, and carries out what others pass. Goes to: the
// handler of that address, there.

const (
	// askTimeout bounds a command that was passed on, here and there.
	askTimeout = 2 * time.Minute
	// askedMax bounds the commands that are carried out for other servers at once. At one more the
	// answer is that this server is busy.
	askedMax = 64
	// relayedMax bounds an answer that is passed back, in bytes.
	relayedMax = 16 << 20
)

// AskError says why another server cannot be asked, and what to do about it.
type AskError struct {
	Why, Next string
	Linked    bool // there is a link to it
}

// Error gives both in one line.
func (e *AskError) Error() string { return e.Why + ": " + e.Next }

// relay is a server's part in that.
type relay struct {
	door    atomic.Pointer[http.Handler] // nil: none yet
	answers pending.Answers[*wire.Answer]
	busy    chan struct{} // has one for each command of another server
	errands errands
}

// Ask passes a request on to the admin handler of another server, or of this one, and gives the answer.
// An error means that none came: whether a command was carried out is not known then.
func (s *Server) Ask(ctx context.Context, to record.ServerID, method, path string, body []byte) (status int, answer []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	q := &wire.Ask{Method: method, Path: path, Body: body}
	if _, err := wire.Encode(nil, q); err != nil { // the link would close over it
		return 0, nil, fmt.Errorf("pass a command on to server %s: %w", to, err)
	}
	if to == s.opt.ID {
		a := s.carryOut(ctx, q)
		return int(a.Status), a.Body, nil
	}
	l, err := s.way(to)
	if err != nil {
		return 0, nil, err
	}
	id, heard := s.relay.answers.Ask()
	defer s.relay.answers.Drop(id)
	q.ID = id
	l.Send(0, q)
	select {
	case a := <-heard:
		return int(a.Status), a.Body, nil
	case <-l.Done():
		return 0, nil, &UnheardError{fmt.Errorf("the link to server %s broke before it answered", to)}
	case <-ctx.Done():
		return 0, nil, &UnheardError{fmt.Errorf("server %s has not answered: %w", to, ctx.Err())}
	}
}

// UnheardError says that another server was asked, and may have done it: only its answer did not come.
type UnheardError struct{ why error }

func (e *UnheardError) Error() string { return e.why.Error() }
func (e *UnheardError) Unwrap() error { return e.why }

// way is the link over which another server takes commands from this one.
func (s *Server) way(to record.ServerID) (*peer.Link, error) {
	l := s.links.To(to)
	switch {
	case !s.links.Knows(to):
		return nil, fmt.Errorf("server %[2]s knows no server %[1]s in the cluster", to, s.opt.ID)
	case l == nil:
		return nil, &AskError{fmt.Sprintf("no link from server %s to server %s", s.opt.ID, to), "start it, or repair the network", false}
	case l.Version() < 3:
		return nil, &AskError{fmt.Sprintf("server %s runs an older version", to), "upgrade it", true}
	case !l.Private():
		return nil, &AskError{fmt.Sprintf("server %s takes commands from other servers only over TLS", to), "configure [peer_tls], or type the command on its own host", true}
	}
	return l, nil
}

// Passes reports whether this server passes commands on to another one at this moment.
func (s *Server) Passes(to record.ServerID) bool {
	_, err := s.way(to)
	return err == nil
}

// relayed takes what concerns no volume.
func (s *Server) relayed(l *peer.Link, m wire.Message) {
	switch m := m.(type) {
	case *wire.Ask:
		s.asked(l, m)
	case *wire.Answer:
		s.relay.answers.Deliver(m.ID, m)
	}
}

// asked carries out what the other server passes on.
func (s *Server) asked(l *peer.Link, q *wire.Ask) {
	refuse := func(status int, text, next string) {
		body, _ := json.Marshal(client.CommandError{Text: text, Next: next, Code: client.CodeRefused}) // strings only
		l.Send(0, &wire.Answer{ID: q.ID, Status: uint16(status), Body: body})
	}
	if !l.Private() {
		refuse(http.StatusForbidden, fmt.Sprintf("server %s takes commands from other servers only over TLS", s.opt.ID), "configure [peer_tls], or type the command on its own host")
		return
	}
	if strings.HasPrefix(q.Path, errandPath) {
		if !s.relay.errands.again(l, q) && q.Method != http.MethodDelete {
			refuse(http.StatusNotFound, fmt.Sprintf("server %s does not carry out this command any more", s.opt.ID), "look at its log, and type the command again")
		}
		return
	}
	select {
	case s.relay.busy <- struct{}{}:
	default:
		refuse(http.StatusServiceUnavailable, fmt.Sprintf("server %s carries out %d commands of other servers", s.opt.ID, askedMax), "try again")
		return
	}
	if path, name := errandName(q.Path); name != "" {
		e := s.relay.errands.begin(name)
		s.links.Go(func(ctx context.Context) {
			defer func() { <-s.relay.busy }()
			defer s.relay.errands.end(name)
			s.runErrand(ctx, e, asker{l, q.ID}, &wire.Ask{Method: q.Method, Path: path, Body: q.Body})
		})
		return
	}
	s.links.Go(func(ctx context.Context) {
		defer func() { <-s.relay.busy }()
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		l.Send(0, s.carryOut(ctx, q))
	})
}

// SetDoor names the handler of this server's admin address: other servers pass commands on to it, too.
func (s *Server) SetDoor(h http.Handler) { s.relay.door.Store(&h) }

// carryOut has this server's admin handler answer.
func (s *Server) carryOut(ctx context.Context, q *wire.Ask) *wire.Answer {
	a := &answerWriter{header: http.Header{}, status: http.StatusOK}
	r, err := http.NewRequestWithContext(ctx, q.Method, "http://blockrepl"+q.Path, bytes.NewReader(q.Body))
	door := s.relay.door.Load()
	switch {
	case err != nil:
		http.Error(a, err.Error(), http.StatusBadRequest)
	case door == nil:
		a.status = http.StatusServiceUnavailable
		_ = json.NewEncoder(&a.body).Encode(client.CommandError{ // into memory
			Text: fmt.Sprintf("server %s takes no commands yet", s.opt.ID), Next: "try again", Code: client.CodeRefused})
	default:
		r.Header.Set("Content-Type", "application/json")
		(*door).ServeHTTP(a, r)
	}
	if a.body.Len() > relayedMax {
		a.status = http.StatusInternalServerError
		a.body.Reset()
		_ = json.NewEncoder(&a.body).Encode(client.CommandError{ // into memory
			Text: fmt.Sprintf("the answer of server %s has more than %d bytes", s.opt.ID, relayedMax), Next: "ask it on its own host"})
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
	if a.body.Len() > relayedMax {
		return 0, fmt.Errorf("write answer: %d bytes are too many", a.body.Len()+len(p))
	}
	return a.body.Write(p)
}
