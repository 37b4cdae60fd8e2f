package image

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Errors that callers test for. All but ErrRange are wrapped in an [*Error].
var (
	// ErrInUse means that another process, or this one, has the image open.
	ErrInUse = errors.New("image is in use")
	// ErrNoSpace means that the underlying file system is full. Reads are refused until the same changes have
	// been reapplied successfully.
	ErrNoSpace = errors.New("no space for the image")
	// ErrFailed means that a write or an fsync failed. It is final: reopen the image and apply everything after
	// the last checkpoint.
	ErrFailed = errors.New("image failed")
	// ErrClosed means that Close was called.
	ErrClosed = errors.New("image is closed")
	// ErrSize means that the file or device is smaller than the volume.
	ErrSize = errors.New("image is too small")
	// ErrRedo means that checksums cannot be verified yet, because the changes since the last checkpoint are being
	// applied again after a restart. Try later.
	ErrRedo = errors.New("image is catching up after a restart, so its checksums cannot be verified yet; try again later")
	// ErrRange means that an extent is not within the volume. Nothing was changed.
	ErrRange = errors.New("extent outside of the volume")
)

// Error records a failed operation with its file and extent.
type Error struct {
	Op     string
	Path   string
	Extent record.Extent // empty: the whole image
	Err    error
}

// Error returns a message such as "apply image /p, [0,512): cause".
func (e *Error) Error() string {
	if e.Extent.Len() == 0 {
		return fmt.Sprintf("%s image %s: %v", e.Op, e.Path, e.Err)
	}
	return fmt.Sprintf("%s image %s, %s: %v", e.Op, e.Path, e.Extent, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Is matches ENOSPC and EDQUOT to ErrNoSpace.
func (e *Error) Is(target error) bool {
	return target == ErrNoSpace && isNoSpace(e.Err)
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// mayPass reports whether a change that has failed with err may be tried again.
func mayPass(err error) bool { return isUnconfirmed(err) || isNoSpace(err) }

func isUnconfirmed(err error) bool {
	_, ok := errors.AsType[*unconfirmedError](err)
	return ok
}
