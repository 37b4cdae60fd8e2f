package replica

import (
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	// ErrRefused: the command cannot be carried out as given; the text explains why.
	ErrRefused = errors.New("refused")
	// ErrNeedsFlag wraps ErrRefused: the operator must assert, with a flag, a fact that this server cannot
	// verify. The text names the flag, its meaning and its risk.
	ErrNeedsFlag = fmt.Errorf("%w", ErrRefused)
	// ErrUnknown: the command may have taken effect, or may still do so.
	ErrUnknown error = unknownError("the outcome is unknown")
	// ErrIncomplete: the command failed after it had changed something; the text says what.
	ErrIncomplete error = incompleteError("incomplete")
	// ErrFenced wraps ErrUnknown: the mastership ended before the command was done. The next one may finish it.
	ErrFenced = fmt.Errorf("%w: this server stopped being the master before the command had finished", ErrUnknown)
	// ErrFailed: this server's journal or image failed; it needs a restart.
	ErrFailed = errors.New("this server has failed")
	// ErrHeld: another client identity holds the volume.
	ErrHeld = errors.New("another client holds the volume")
	// ErrRange: the extent lies outside the volume.
	ErrRange = errors.New("outside the volume")
	// ErrFrozen: the volume is frozen for another snapshot of several volumes, or that snapshot is not applied yet.
	ErrFrozen = errors.New("another snapshot of several volumes is being taken")
	// ErrNotReady: the master refuses a Freeze, because it cannot commit writes now.
	ErrNotReady = errors.New("the volume's master cannot complete writes now")
	// ErrThawed: the Freeze timed out, or the master that froze the volume has stepped down, so no snapshot was taken.
	ErrThawed = errors.New("the volume's writes resumed before the snapshot could be taken")
	// ErrTimeout: the other servers did not answer in time.
	ErrTimeout error = unknownError("timed out")
)

// unknownError and incompleteError are errors after which a command may have changed something. client.OutcomeOf
// recognizes them by their methods.
type (
	unknownError    string
	incompleteError string
)

func (e unknownError) Error() string      { return string(e) }
func (unknownError) OutcomeUnknown() bool { return true }
func (e incompleteError) Error() string   { return string(e) }
func (incompleteError) Incomplete() bool  { return true }

// ElsewhereError means that another server must carry out the command.
type ElsewhereError struct{ Server record.ServerID }

func (e *ElsewhereError) Error() string {
	return fmt.Sprintf("%v: only %v can do that", ErrRefused, e.Server)
}

// Unwrap returns ErrRefused.
func (e *ElsewhereError) Unwrap() error { return ErrRefused }
