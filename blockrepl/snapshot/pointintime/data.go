package pointintime

import (
	"context"
	"iter"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: whatever copies a snapshot. Does: walks over its data, past the holes. Goes to: package snapshot, here or on
// the server that has the snapshot.

// dataStep bounds the length of each extent that Reader.Data yields, in bytes.
const dataStep = 1 << 20

// Data yields the extents of the old content within a range that may hold data, in ascending order. Another server is
// asked for its holes only after it has returned zeroes, so the caller should read each extent before it takes the next.
func (l *Reader) Data(ctx context.Context, within record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) {
		for off := within.Lo; off < within.Hi; {
			to, zero, err := l.segment(ctx, off, within.Hi)
			if err != nil {
				yield(record.Extent{}, err)
				return
			}
			if !zero {
				to = min(to, off+dataStep)
			}
			if !zero && !yield(record.Extent{Lo: off, Hi: to}, nil) {
				return
			}
			off = to
		}
	}
}

// segment returns the end of the run of data or zeroes that begins at off, like snapshot.View.Segment. It asks the
// server from which l reads.
func (l *Reader) segment(ctx context.Context, off, end int64) (to int64, zero bool, err error) {
	if err := ctx.Err(); err != nil {
		return 0, false, err
	}
	if l.from == l.self {
		view, err := l.localView(ctx)
		if err != nil {
			return 0, false, err
		}
		return view.Segment(off, end)
	}
	n, err := l.Zeroes(ctx, off, end)
	if n > 0 {
		return off + n, true, err
	}
	return end, false, err
}
