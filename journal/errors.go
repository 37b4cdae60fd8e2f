package journal

import (
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Errors that callers test for.
var (
	// ErrLocked means that another process has the journal open.
	ErrLocked = errors.New("journal is in use by another process")
	// ErrFormat means that a directory does not hold a journal in a format that this package reads.
	ErrFormat = errors.New("not a journal of this version")
	// ErrTrimmed means that a record is no longer kept.
	ErrTrimmed = errors.New("record is trimmed")
	// ErrNotYet means that a record is beyond the log's end.
	ErrNotYet = errors.New("record is not there yet")
	// ErrNoSpace means that a write was refused, and nothing was done, because free space would fall below
	// the reserve.
	ErrNoSpace = errors.New("no space left for the journal")
	// ErrFailed means that a write or sync failed. Nothing written since then is durable and nothing succeeds
	// until the journal is opened again.
	ErrFailed = errors.New("journal failed")
	// ErrClosed means that the journal was closed.
	ErrClosed = errors.New("journal is closed")
	// ErrReadOnly means that the journal was opened by OpenReadOnly.
	ErrReadOnly = errors.New("journal is read-only")
	// ErrNoVolume means that a read-only journal does not know a volume, or that a Copier's log was dropped.
	ErrNoVolume = errors.New("journal has no such volume")
	// ErrIncomplete means that damage may hide further results.
	ErrIncomplete = errors.New("there may be more results, hidden by damage in the journal")
	// ErrMissing means that a record between First and Last is not there.
	ErrMissing = errors.New("record is missing")
	// ErrProof means that the record passed to Replace, or the position of a Cut, does not have the header checksum
	// that the log's chain of checksums expects.
	ErrProof = errors.New("record is not the one that the chain of checksums expects")
)

// CorruptError reports that a record is damaged or missing. It unwraps to ErrMissing, record.ErrCorrupt,
// record.ErrVersion or pebble's error.
type CorruptError struct {
	Volume record.VolumeID
	Seq    record.Seq // the damaged record; 0 if the log's stored state is damaged
	Err    error
}

func (e *CorruptError) Error() string {
	if e.Seq == 0 {
		return fmt.Sprintf("journal of volume %s: state is corrupt: %v", e.Volume, e.Err)
	}
	return fmt.Sprintf("journal of volume %s: record %d is corrupt: %v", e.Volume, e.Seq, e.Err)
}

// Unwrap returns the cause.
func (e *CorruptError) Unwrap() error { return e.Err }

// GapError reports that the records of a Batch do not continue from the log's last record.
type GapError struct {
	Volume record.VolumeID
	Last   record.Pos // the log's end, or the previous record of the batch
	Got    record.Pos // the rejected record's number, and the checksum that it expects of its predecessor
}

func (e *GapError) Error() string {
	return fmt.Sprintf("journal of volume %s: record %d with the predecessor's checksum %016x does not follow %s", e.Volume, e.Got.Seq, e.Got.Sum, e.Last)
}

// FatalError is the panic value if the database cannot continue and Options.Fatal is unset or returns. The
// process must not survive it.
type FatalError struct{ Reason string }

func (e *FatalError) Error() string { return "journal: pebble cannot continue: " + e.Reason }
