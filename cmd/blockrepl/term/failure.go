package term

import (
	"errors"
	"fmt"
	"strings"
)

// The exit codes. They are listed in doc.go and in every help text.
const (
	ExitOK          = 0
	ExitError       = 1
	ExitUsage       = 2
	ExitRefused     = 3
	ExitUnhealthy   = 4
	ExitSplitBrain  = 5
	ExitUnreachable = 6
	// ExitConfig is serve's for exitUsage. A Go program that crashes ends with 2, and
	// systemd must start that one again; 78 is EX_CONFIG of sysexits.h.
	ExitConfig = 78
)

// Failure is an error with its exit code and the way out.
type Failure struct {
	Code int
	Err  error
	Next string // what the operator can do, "" when the error says it
	// Transient: nothing in the configuration has to change for this to go away. Of exitUsage.
	Transient bool
}

// Error gives the error and the way out in one line.
func (f *Failure) Error() string {
	if f.Next == "" {
		return f.Err.Error()
	}
	return f.Err.Error() + "; " + f.Next
}

// Unwrap gives the error alone.
func (f *Failure) Unwrap() error { return f.Err }

// Lines is what is printed: one line an error, also for a list of them.
func (f *Failure) Lines() []string {
	lines := strings.Split(strings.TrimRight(f.Err.Error(), "\n"), "\n")
	if f.Next != "" {
		lines[len(lines)-1] += "; " + f.Next
	}
	return lines
}

// Usagef is a failure of usage or configuration: nothing was touched.
func Usagef(format string, args ...any) error {
	return &Failure{Code: ExitUsage, Err: fmt.Errorf(format, args...)}
}

// QuietExit ends with a code and without a message: all was said already.
type QuietExit int

// Error gives the code.
func (q QuietExit) Error() string { return fmt.Sprintf("exit status %d", int(q)) }

// AsFailure returns the Failure in err's chain, or wraps err in one with ExitError.
func AsFailure(err error) *Failure {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f
	}
	return &Failure{Code: ExitError, Err: err}
}
