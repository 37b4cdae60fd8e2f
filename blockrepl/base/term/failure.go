package term

import (
	"errors"
	"fmt"
	"strings"
)

// The exit statuses. The program's doc.go and every help text list them.
const (
	ExitOK          = 0
	ExitError       = 1
	ExitUsage       = 2
	ExitRefused     = 3
	ExitUnhealthy   = 4
	ExitSplitBrain  = 5
	ExitUnreachable = 6
	// ExitConfig replaces ExitUsage for serve, because a Go panic also exits with 2 and systemd must restart
	// after that. 78 is EX_CONFIG in sysexits.h.
	ExitConfig = 78
)

// Failure is an error with an exit status and a suggested next step.
type Failure struct {
	Code int
	Err  error
	Next string // advice for the operator; may be empty
	// Transient marks an ExitUsage failure that can clear without a configuration change.
	Transient bool
}

// Error returns the error followed by the advice.
func (f *Failure) Error() string {
	if f.Next == "" {
		return f.Err.Error()
	}
	return f.Err.Error() + "; " + f.Next
}

// Unwrap returns Err.
func (f *Failure) Unwrap() error { return f.Err }

// Lines returns one line per joined error, with the advice appended to the last.
func (f *Failure) Lines() []string {
	lines := strings.Split(strings.TrimRight(f.Err.Error(), "\n"), "\n")
	if f.Next != "" {
		lines[len(lines)-1] += "; " + f.Next
	}
	return lines
}

// Usagef returns a Failure with ExitUsage, which promises that nothing was changed.
func Usagef(format string, args ...any) error {
	return &Failure{Code: ExitUsage, Err: fmt.Errorf(format, args...)}
}

// QuietExit is an error that sets the exit status without printing a message.
type QuietExit int

// Error implements error.
func (q QuietExit) Error() string { return fmt.Sprintf("exit status %d", int(q)) }

// AsFailure returns the Failure in err's chain, or wraps err in one with ExitError.
func AsFailure(err error) *Failure {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f
	}
	return &Failure{Code: ExitError, Err: err}
}
