package populate

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: clone, rollback, restore and init. Does: pipelines their writes, and skips old
// content that the volume already holds. Goes to: a client connection to the volume.

const (
	// inflightMax and inflightBytesMax bound a writer's unacknowledged changes. The writer waits when it reaches either
	// bound.
	inflightMax      = 64
	inflightBytesMax = 16 << 20
	// chunkBytes is how much old content is read at a time; blockBytes is the unit of comparison.
	chunkBytes = 1 << 20
	blockBytes = 64 << 10
)

// writer pipelines changes over a connection. Overlapping changes take effect in the order
// of submission. It is not safe for concurrent use.
type writer struct {
	conn     *volume.Conn
	inflight []inflight // oldest first
	bytes    int64      // total size of the payloads in flight
	err      error      // the first failure; nothing is submitted after it

	acceptLoss bool // old content that no server can read is written as zeroes
}

type inflight struct {
	extent record.Extent
	bytes  int64
	done   chan error
}

// submit starts a change, with a copy of data as the payload of an OpWrite. While clients are busy, the pacer splits a
// large write into pieces. submit returns the error of an earlier change, if one has failed.
func (w *writer) submit(ctx context.Context, kind volume.OpKind, off, n int64, data []byte) error {
	for kind == volume.OpWrite {
		piece := w.conn.Gate().Piece(n)
		if piece == n {
			break
		}
		if err := w.start(ctx, kind, off, piece, data); err != nil {
			return err
		}
		off += piece
		n -= piece
		data = data[piece:]
	}
	return w.start(ctx, kind, off, n, data)
}

// apply starts the changes in their order.
func (w *writer) apply(ctx context.Context, changes []image.Change) error {
	for _, c := range changes {
		if err := w.change(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// change starts a write, or punches a hole.
func (w *writer) change(ctx context.Context, c image.Change) error {
	if c.Kind == record.KindWrite {
		return w.submit(ctx, volume.OpWrite, c.Off, c.Len, c.Data)
	}
	return w.submit(ctx, volume.OpHole, c.Off, c.Len, nil)
}

func (w *writer) start(ctx context.Context, kind volume.OpKind, off, n int64, data []byte) error {
	next := inflight{extent: record.Extent{Lo: off, Hi: off + n}, done: make(chan error, 1)}
	if kind == volume.OpWrite {
		next.bytes = n
	}
	overlaps := func(o inflight) bool { return o.extent.Overlaps(next.extent) }
	for len(w.inflight) >= inflightMax || w.bytes > 0 && w.bytes+next.bytes > inflightBytesMax || slices.ContainsFunc(w.inflight, overlaps) {
		w.awaitOldest()
	}
	if w.err != nil {
		return w.err
	}
	op := &volume.Write{Kind: kind, Off: off, Len: n, Done: func(err error) { next.done <- err }}
	if kind == volume.OpWrite {
		op.Data = w.conn.Alloc(int(n))
		copy(op.Data, data)
	}
	w.inflight = append(w.inflight, next)
	w.bytes += next.bytes
	w.conn.Submit(ctx, op)
	return nil
}

// awaitOldest waits for the oldest change in flight, and records its error. It returns at the latest when the
// connection's context ends.
func (w *writer) awaitOldest() {
	oldest := w.inflight[0]
	w.inflight = w.inflight[1:]
	w.bytes -= oldest.bytes
	w.err = cmp.Or(w.err, <-oldest.done)
}

// flush waits for all changes and returns the first error.
func (w *writer) flush() error {
	for len(w.inflight) > 0 {
		w.awaitOldest()
	}
	return w.err
}

// copied is the result of one call of copyOld.
type copied struct {
	bytes    int64
	hole     bool // a long run of zeroes, punched without being read or compared
	differed bool // the comparison found a difference
}

// copyOld makes the start of the volume's range [off, end) equal to the old content. One call handles one chunk, or one
// long run of zeroes.
func (w *writer) copyOld(ctx context.Context, old *pointintime.Reader, off, end int64) (c copied, err error) {
	n, err := old.Zeroes(ctx, off, end)
	if err != nil {
		return c, err
	}
	if n > chunkBytes {
		return copied{bytes: n, hole: true}, w.submit(ctx, volume.OpHole, off, n, nil)
	}
	n = min(chunkBytes, end-off)
	want := make([]byte, n)
	have := make([]byte, n)
	endStep, err := w.conn.Gate().Step(ctx, n) // pace the reads, because they are the only cost if the content is equal
	if err != nil {
		return c, err
	}
	defer endStep()
	if err := readOld(ctx, old, want, off, w.acceptLoss); err != nil {
		return c, err
	}
	err = w.conn.ReadSparse(ctx, have, off)
	endStep()
	// The current content is damaged, and overwriting it repairs it.
	if _, lost := errors.AsType[*image.DamageError](err); lost && !errors.Is(err, volume.ErrAborted) {
		return copied{bytes: n, differed: true}, w.submit(ctx, volume.OpWrite, off, n, want)
	} else if err != nil {
		return c, err
	}
	changes := image.Differences(have, want, off, blockBytes)
	return copied{bytes: n, differed: len(changes) > 0}, w.apply(ctx, changes)
}
