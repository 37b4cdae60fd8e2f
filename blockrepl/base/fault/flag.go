package fault

import (
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// flagAdviser is an error whose text advises a flag of the command line, in a clause of its own.
type flagAdviser interface {
	error
	FlagAdvice() string
}

// WithFlagAdvice appends advice that names a flag to the text of err, which must not be nil. Programs whose users type no
// command omit that advice, so the text must be safe to follow without it.
func WithFlagAdvice(err error, advice string) error { return &flagError{err, advice} }

// FlagAdviceOf returns the first such advice in err, or "". The error may have come from another server.
func FlagAdviceOf(err error) string {
	if e, ok := errors.AsType[flagAdviser](err); ok {
		return e.FlagAdvice()
	}
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		return e.FlagAdvice
	}
	return ""
}

type flagError struct {
	err    error
	advice string
}

func (e *flagError) Error() string      { return e.err.Error() + "; " + e.advice }
func (e *flagError) Unwrap() error      { return e.err }
func (e *flagError) FlagAdvice() string { return e.advice }
