package nbd

import (
	"context"
	"errors"
	"slices"
	"syscall"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// OffsetError is an error of a Disk at a known offset of the export; structured replies report it to the
// client.
type OffsetError struct {
	Off int64
	Err error
}

// Error returns the text of the wrapped error. It omits the offset, which only the reply to the client uses.
func (e *OffsetError) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e *OffsetError) Unwrap() error { return e.Err }

// forbidsReply reports whether err must close the connection without a reply, instead of being sent to the client; see
// ErrHang.
func forbidsReply(err error) bool {
	return errors.Is(err, ErrHang) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// Errno converts an error into the errno of an NBD reply (specification, "Error values"). No other place does so, and
// the callers log the full error. It returns ENOTSUP only if mayRefuse is set, because the specification allows ENOTSUP
// only for fast zeroes. It never returns ESHUTDOWN.
func Errno(err error, mayRefuse bool) uint32 {
	switch {
	case err == nil:
		return 0
	case is(err, syscall.EPERM, syscall.EROFS, syscall.EACCES):
		return proto.EPERM
	case is(err, syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG):
		return proto.ENOSPC
	case is(err, syscall.EINVAL, syscall.EOVERFLOW):
		return proto.EINVAL
	case is(err, syscall.ENOMEM):
		return proto.ENOMEM
	case is(err, syscall.ENOTSUP, syscall.EOPNOTSUPP, errors.ErrUnsupported):
		if mayRefuse {
			return proto.ENOTSUP
		}
		return proto.EINVAL
	}
	return proto.EIO
}

// is reports whether err is, or wraps, one of targets.
func is(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(t error) bool { return errors.Is(err, t) })
}

// errnoNames names each errno that the server sends, for logs and for the message of a structured error.
var errnoNames = map[uint32]string{
	proto.EPERM:     "EPERM",
	proto.EIO:       "EIO",
	proto.ENOMEM:    "ENOMEM",
	proto.EINVAL:    "EINVAL",
	proto.ENOSPC:    "ENOSPC",
	proto.EOVERFLOW: "EOVERFLOW",
	proto.ENOTSUP:   "ENOTSUP",
}
