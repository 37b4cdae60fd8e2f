// Package fault lets an error carry its cause, and how the API reports it. So the API needs no list of the errors of
// other packages. An error declares an incomplete or unknown outcome as client.OutcomeOf describes, and that outranks
// the code and the status of its Kind.
package fault

import (
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Kind describes a kind of refusal. Only Cause is required.
type Kind struct {
	Cause client.Cause
	// Status is the HTTP status, and Code the client.CommandError.Code that goes with it. Without a Status, the wrapped
	// error decides both.
	Status int
	Code   string
	// These fields are those of client.CommandError.
	Permanent              bool
	Next, LacksRight, Loss string
}

// Carrier is an error that knows its Kind.
type Carrier interface {
	error
	FaultKind() Kind
}

// New returns an error of this kind.
func (k Kind) New(text string) error { return k.Wrap(errors.New(text)) }

// Wrap gives err this kind, and keeps its text. It returns nil if err is nil.
func (k Kind) Wrap(err error) error {
	if err == nil {
		return nil
	}
	return &kindError{err, k}
}

// Because gives err a cause, and keeps its text, code and status. It returns nil if err is nil.
func Because(cause client.Cause, err error) error { return Kind{Cause: cause}.Wrap(err) }

// KindOf returns the kind of err, or the zero Kind. Of nested kinds the innermost counts, because it is the most exact.
// The outer ones fill in its status, and can make it permanent.
func KindOf(err error) Kind {
	carrier, ok := errors.AsType[Carrier](err)
	if !ok {
		return Kind{}
	}
	outer := carrier.FaultKind()
	inner := KindOf(errors.Unwrap(carrier))
	if inner == (Kind{}) {
		return outer
	}
	if inner.Status == 0 {
		inner.Status = outer.Status
		inner.Code = outer.Code
	}
	inner.Permanent = inner.Permanent || outer.Permanent
	return inner
}

type kindError struct {
	error
	kind Kind
}

func (e *kindError) Unwrap() error   { return e.error }
func (e *kindError) FaultKind() Kind { return e.kind }

// Is reports whether err is an error of the type E, or wraps one.
func Is[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}
