package pointintime

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a rollback or a clone whose read of old content has failed. Does: collects the blocks from all servers
// that have the snapshot, and names those that none can read. Goes to: package populate.

// ErrDamaged means that a server has some old content, but cannot read it. Repeating the read does not help.
var ErrDamaged = errors.New("damaged")

// damageError is an error that also counts as ErrDamaged.
type damageError struct{ error }

func (e damageError) Unwrap() []error { return []error{e.error, ErrDamaged} }

// markDamage makes err match ErrDamaged if it reports corrupt or lost data. It returns any other error unchanged.
func markDamage(err error) error {
	_, rotten := errors.AsType[*image.DamageError](err)
	_, corrupt := errors.AsType[*journal.CorruptError](err)
	if rotten || corrupt || errors.Is(err, snapshot.ErrLost) || errors.Is(err, record.ErrCorrupt) {
		return damageError{err}
	}
	return err
}

// Salvage is like ReadAt, but takes each block from whichever server can read it. It zeroes the blocks that are
// damaged on all of l.Servers, and returns them, ascending.
func (l *Reader) Salvage(ctx context.Context, p []byte, off int64) (lost []record.Extent, err error) {
	if err = l.ReadAt(ctx, p, off); !errors.Is(err, ErrDamaged) {
		return nil, err
	}
	x := record.Extent{Lo: off, Hi: off + int64(len(p))}
	first := x.Lo / image.BlockBytes
	last := (x.Hi - 1) / image.BlockBytes
	if first == last {
		clear(p)
		return []record.Extent{x}, nil
	}
	mid := (first + last + 1) / 2 * image.BlockBytes
	lost, err = l.Salvage(ctx, p[:mid-off], off)
	if err != nil {
		return nil, err
	}
	more, err := l.Salvage(ctx, p[mid-off:], mid)
	return append(lost, more...), err
}

// combineReadErrors chooses between the read errors of two servers. The result matches ErrDamaged only if both do,
// because a server that is merely unreachable may have the content.
func combineReadErrors(a, b error) error {
	if errors.Is(a, ErrDamaged) {
		return b
	}
	return a
}
