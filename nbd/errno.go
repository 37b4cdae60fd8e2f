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

// Error is the text of the wrapped error: the offset is for the wire.
func (e *OffsetError) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e *OffsetError) Unwrap() error { return e.Err }

// hangs reports whether an error must not be answered: see ErrHang.
func hangs(err error) bool {
	return errors.Is(err, ErrHang) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// Errno is the one place where errors become numbers on the wire (specification, "Error values"). The rich error is
// logged beside it. ENOTSUP passes only when mayRefuse is set, that is for fast zeroes: elsewhere the specification does
// not allow it. ESHUTDOWN is never sent.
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
