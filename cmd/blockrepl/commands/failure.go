package commands

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// Comes from: the error of a command. Does: words it, as text or as JSON. Goes to: standard error, so that
// standard output holds nothing but the command's report.

// errorReport is an error under --json. It has the fields of a server's error.
type errorReport struct {
	client.CommandError
	ExitStatus int `json:"exit_status"`
}

// errorCodes names the errors that do not come from a server, by their exit status.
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
		fmt.Fprintln(in.Stderr, "blockrepl: "+in.asTyped(line))
	}
	// Scripts written for 0.3.0 read the message, and take any JSON that comes first for the report.
	if in.wantsJSON() && !in.released {
		_ = term.PrintJSONLine(in.Stderr, errorReportOf(err, f)) // there is nowhere left to report a failure
	}
	return f.Code
}

// errorReportOf describes err, whose text and exit status are those of f.
func errorReportOf(err error, f *term.Failure) errorReport {
	r := errorReport{ExitStatus: f.Code}
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		r.CommandError = *e
	} else if lacksAnswer(err) {
		r.Code = client.CodeTimeout
	}
	if r.Code == client.CodeRefused && f.Code != term.ExitRefused { // a later step was refused, after a change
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

// codeOf returns the code that a script gets for err.
func codeOf(err error) string { return errorReportOf(err, asFailure(err)).Code }

// afterChange marks the failure of a step that follows a change, so that no script takes the command for one without
// effect. The text stays. It returns nil if err is nil.
func afterChange(err error) error { return markIncomplete(err, term.ExitError) }

// afterMoves marks a failure like afterChange, but keeps ExitRefused. Scripts expect that status if a volume cannot
// move, so only the code says that something has changed.
func afterMoves(err error) error { return markIncomplete(err, term.ExitRefused) }

// markIncomplete is afterChange with the exit status for a refusal.
func markIncomplete(err error, refusedStatus int) error {
	if _, quiet := errors.AsType[term.QuietExit](err); quiet || err == nil || codeOf(err) == client.CodeTimeout {
		return err
	}
	f := *asFailure(err)
	switch f.Code { // these promise that nothing was changed
	case term.ExitRefused:
		f.Code = refusedStatus
	case term.ExitUsage:
		f.Code = term.ExitError
	}
	f.Err = &client.CommandError{Text: f.Err.Error(), Code: client.CodeIncomplete}
	return &f
}
