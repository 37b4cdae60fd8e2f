package relay

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// UnreachableError explains why a request was not sent, and how to fix that.
type UnreachableError struct {
	Why, Next string
	Linked    bool // a link exists, but cannot carry the request
}

// Error returns the reason and the advice in one line.
func (e *UnreachableError) Error() string { return e.Why + ": " + e.Next }

// NoReplyError means that a request was sent but not answered. It may have been executed.
type NoReplyError struct{ why error }

func (e *NoReplyError) Error() string { return e.why.Error() }
func (e *NoReplyError) Unwrap() error { return e.why }

// OutcomeUnknown returns true, which tells client.OutcomeOf that the request may or may not have taken effect.
func (*NoReplyError) OutcomeUnknown() bool { return true }

// UnknownError means that a server has answered, but the answer does not say whether the request has taken effect.
// It is no *client.CommandError, so that no caller takes it for a refusal.
type UnknownError struct{ Text, Next string }

// Error returns the text and the advice in one line.
func (e *UnknownError) Error() string {
	return (&client.CommandError{Text: e.Text, Next: e.Next}).Error()
}

// OutcomeUnknown returns true, which tells client.OutcomeOf that the request may or may not have taken effect.
func (*UnknownError) OutcomeUnknown() bool { return true }

// typed returns a peer's error as an *UnknownError if it leaves open whether the request took effect, and otherwise
// unchanged.
func typed(e *client.CommandError) error {
	if client.OutcomeOf(e) == client.OutcomeUnknown {
		return &UnknownError{e.Text, e.Next}
	}
	return e
}

// UnsupportedError means that a server predates the request's route.
type UnsupportedError struct{ Server record.ServerID }

func (e *UnsupportedError) Error() string {
	return fmt.Sprintf("server %s runs an older version, which lacks this request: upgrade it", e.Server)
}

// hidesUnknownRoute reports whether the refusal of a call means that the peer lacks the route. Such a call reaches the
// peer's admin handler, which answers "not found" only to an admin. It refuses any other identity, and a call without
// one, for lack of a right that no route's function asks for.
func hidesUnknownRoute(err error) bool {
	e, refused := errors.AsType[*client.CommandError](err)
	return refused && e.LacksRight == string(access.ManageServers)
}

// errNeedsTLS is the error for a request that a link without TLS does not carry to a server.
func errNeedsTLS(to record.ServerID) *UnreachableError {
	return &UnreachableError{fmt.Sprintf("server %s takes commands from other servers only over TLS", to), "configure [peer_tls], or type the command on its own host", true}
}

// errNotReady is the refusal of a server that is still starting.
func (r *Relay) errNotReady() *client.CommandError {
	return &client.CommandError{Text: fmt.Sprintf("server %s takes no commands yet", r.cfg.Self), Next: "try again", Code: client.CodeRefused}
}

// Classifier returns the HTTP status and the code with which an error goes to a peer.
type Classifier func(error) (status int, e client.CommandError)

// SetClassifier sets how errors are encoded for peers. The default Classifier always uses status 409, with a code that
// gives only the outcome.
func (r *Relay) SetClassifier(f Classifier) { r.classify.Store(&f) }

// refuse returns the answer that carries the error e to a peer, as JSON with an HTTP status.
func refuse(status int, e client.CommandError) *wire.Answer {
	body, _ := json.Marshal(e) // e holds only strings, so it always encodes
	return &wire.Answer{Status: uint16(min(status, math.MaxUint16)), Body: body}
}

// refusal returns the error in a peer's unsuccessful answer. The body is JSON, unless the peer lacks the route.
func refusal(from record.ServerID, a *wire.Answer) error {
	e := new(client.CommandError)
	switch {
	case json.Unmarshal(a.Body, e) == nil && e.Text != "":
	case a.Status == http.StatusNotFound || a.Status == http.StatusMethodNotAllowed:
		return &UnsupportedError{from}
	default:
		e = &client.CommandError{Text: fmt.Sprintf("server %s answered with status %d", from, a.Status)}
	}
	// The request may have run, as when its answer was too large, so report an unknown outcome.
	if e.Code == "" && a.Status >= http.StatusInternalServerError {
		e.Code = client.CodeTimeout
	}
	return typed(e)
}
