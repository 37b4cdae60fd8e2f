package commands

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the error of a command. Does: words it, as text or as JSON. Goes to: standard error, so that
// standard output holds nothing but the command's report.

// errorReport is the JSON that a command prints for an error if --json is set: the fields of a server's error, and the
// exit status.
type errorReport struct {
	client.CommandError
	ExitStatus int `json:"exit_status"`
}

// errorCodes maps an exit status to the JSON error code, for errors that have no code from a server.
var errorCodes = map[int]string{
	term.ExitUsage: client.CodeBadRequest, term.ExitRefused: client.CodeRefused, term.ExitUnhealthy: "unhealthy",
	term.ExitSplitBrain: client.CodeSplitBrain, term.ExitUnreachable: "no-answer",
}

// report prints err and returns the exit status.
func (in *invocation) report(err error) int {
	if err == nil {
		return term.ExitOK
	}
	if quiet, ok := errors.AsType[term.QuietExit](err); ok {
		return int(quiet)
	}
	f := asFailure(err)
	for _, line := range f.Lines() {
		fmt.Fprintln(in.Stderr, "blockrepl: "+line)
	}
	if in.wantsJSON() {
		_ = term.PrintJSONLine(in.Stderr, errorReportOf(err, f)) // there is nowhere left to report a failure
	}
	return f.Code
}

// errorReportOf returns the JSON form of err. The text and the exit status come from f, which is err as a Failure.
func errorReportOf(err error, f *term.Failure) errorReport {
	r := errorReport{ExitStatus: f.Code}
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		r.CommandError = *e
	} else if lacksAnswer(err) {
		r.Code = client.CodeTimeout
	}
	if r.Code == client.CodeRefused && f.Code != term.ExitRefused { // a step was refused after an earlier step had changed something
		r.Code = client.CodeIncomplete
	}
	r.Text = f.Err.Error()
	r.Next = f.Next
	r.Code = cmp.Or(r.Code, errorCodes[f.Code], "error")
	return r
}

// lacksAnswer reports whether a command may have run, but its answer was lost or is unreadable.
func lacksAnswer(err error) bool {
	var e interface{ OutcomeUnknown() bool }
	return errors.As(err, &e) && e.OutcomeUnknown()
}

// codeOf returns the error code that --json would print for err.
func codeOf(err error) string { return errorReportOf(err, asFailure(err)).Code }

// afterChange gives err the code "incomplete", for a command that failed after it had changed something. A script then
// does not take the failure for one without effect. The error's text stays the same. afterChange returns nil if err is
// nil.
func afterChange(err error) error { return markIncomplete(err, term.ExitError) }

// afterMoves is like afterChange, but keeps the exit status ExitRefused, because scripts expect that status if a volume
// cannot move. Only the error code then shows that something has changed.
func afterMoves(err error) error { return markIncomplete(err, term.ExitRefused) }

// markIncomplete implements afterChange and afterMoves. refusedStatus is the exit status that a refusal gets.
func markIncomplete(err error, refusedStatus int) error {
	if _, quiet := errors.AsType[term.QuietExit](err); quiet || err == nil || codeOf(err) == client.CodeTimeout {
		return err
	}
	f := *asFailure(err)
	switch f.Code { // these two exit statuses promise that nothing was changed
	case term.ExitRefused:
		f.Code = refusedStatus
	case term.ExitUsage:
		f.Code = term.ExitError
	}
	f.Err = &client.CommandError{Text: f.Err.Error(), Code: client.CodeIncomplete}
	return &f
}
