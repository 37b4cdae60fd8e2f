package client

import (
	"context"
	"errors"
	"net"
)

// Outcome says what a command has done to the cluster. An error alone does not say that: a command whose answer was
// lost has failed for its caller, and may have succeeded on the servers.
type Outcome string

// The outcomes of a command.
const (
	// OutcomeDone means that the whole command has taken effect.
	OutcomeDone Outcome = "done"
	// OutcomeRefused means that the command has changed nothing, and will change nothing later.
	OutcomeRefused Outcome = "refused"
	// OutcomeIncomplete means that the command failed after it had changed something.
	OutcomeIncomplete Outcome = "incomplete"
	// OutcomeUnknown means that the command may have taken effect, or may still do so. Look at the cluster's state, or
	// repeat the same command. Do not try another way to the same goal, because both may succeed.
	OutcomeUnknown Outcome = "unknown"
)

// OutcomeOf returns the outcome of a command that ended with err. If err wraps several errors, an unknown outcome
// outranks an incomplete one, and both outrank a refusal. A server's error counts by its code.
//
// An error of another package declares its outcome by a method OutcomeUnknown() bool or Incomplete() bool.
func OutcomeOf(err error) Outcome {
	var causes []error
	switch e := err.(type) {
	case nil:
		return OutcomeDone
	case *CommandError:
		return e.outcome()
	case interface{ OutcomeUnknown() bool }:
		if e.OutcomeUnknown() {
			return OutcomeUnknown
		}
		return OutcomeRefused
	case interface{ Incomplete() bool }:
		if e.Incomplete() {
			return OutcomeIncomplete
		}
		return OutcomeRefused
	case interface{ Unwrap() error }:
		causes = []error{e.Unwrap()}
	case interface{ Unwrap() []error }:
		causes = e.Unwrap()
	default:
		if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			return OutcomeUnknown
		}
	}
	outcome := OutcomeRefused
	for _, cause := range causes {
		switch OutcomeOf(cause) {
		case OutcomeUnknown:
			return OutcomeUnknown
		case OutcomeIncomplete:
			outcome = OutcomeIncomplete
		}
	}
	return outcome
}

// IsRefusal reports whether a command that ended with err has certainly changed nothing. After any other error, the
// caller must expect that the command has taken effect.
func IsRefusal(err error) bool { return OutcomeOf(err) == OutcomeRefused }

// Code returns the CommandError.Code that stands for the outcome, or "" for OutcomeDone.
func (o Outcome) Code() string {
	switch o {
	case OutcomeDone:
		return ""
	case OutcomeRefused:
		return CodeRefused
	case OutcomeIncomplete:
		return CodeIncomplete
	}
	return CodeTimeout
}

func (e *CommandError) outcome() Outcome {
	switch e.Code {
	case CodeRefused, CodeSplitBrain, CodeNotFound, CodeBadRequest, CodeDamaged, "":
		return OutcomeRefused
	case CodeIncomplete:
		return OutcomeIncomplete
	}
	return OutcomeUnknown // CodeTimeout, or the code of a later release
}

// OutcomeUnknown reports whether the request was a command that may have reached the server.
func (e *NoAnswerError) OutcomeUnknown() bool {
	op, failed := errors.AsType[*net.OpError](e.Err)
	return e.Command && !(failed && op.Op == "dial")
}

// unreadableReport is the error of a command that the server has run, but whose report cannot be decoded.
type unreadableReport struct{ error }

func (e unreadableReport) Unwrap() error      { return e.error }
func (unreadableReport) OutcomeUnknown() bool { return true }
