package restore

import (
	"context"
	"iter"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a base's departure (archive/departure.go). Does: narrows what a standby must compare. Goes to: patch.go.

// compareBytes is the least length at which a piece that may differ is compared with the volume before it is
// downloaded.
const compareBytes = 1 << 20

// kinship is what a Patcher learns from a Departure: the lowest layers of a base differ from the patched volume only in
// the blocks of changed. layers is the number of those layers.
type kinship struct {
	layers  int
	changed *archive.BlockSet
}

// kinshipWith finds the blocks in which the lowest layers of a base may differ from the patched volume. It returns the
// zero value unless the base has a Departure from a state that the volume has had, and the volume can say what it has
// changed since.
func (p *Patcher) kinshipWith(ctx context.Context, base *archive.Base) kinship {
	for i, l := range slices.Backward(base.Layers) {
		d := l.Departure
		if d == nil || p.ChangesSince == nil {
			continue
		}
		changed := archive.NewBlockSet(base.Size)
		if own := p.ChangesSince(d.Volume, d.Position()); own == nil || !own(ctx, changed.Add) {
			continue
		}
		for _, e := range d.Changed {
			changed.Add(record.Extent{Lo: max(0, e[0]), Hi: e[1]})
		}
		return kinship{i + 1, changed}
	}
	return kinship{}
}

// narrow trims the pieces of the lowest k.layers layers to the blocks in k.changed. Pieces of higher layers pass
// unchanged.
func (k kinship) narrow(pieces iter.Seq2[archive.Piece, error]) iter.Seq2[archive.Piece, error] {
	if k.changed == nil {
		return pieces
	}
	return func(yield func(archive.Piece, error) bool) {
		next, stop := iter.Pull(k.changed.Extents())
		defer stop()
		changed, more := next()
		for x, err := range pieces {
			if err != nil || x.Layer >= k.layers {
				if !yield(x, err) {
					return
				}
				continue
			}
			for ; more && changed.Lo < x.Hi; changed, more = next() {
				part := x
				part.Extent = record.Extent{Lo: max(x.Lo, changed.Lo), Hi: min(x.Hi, changed.Hi)}
				part.At += part.Lo - x.Lo
				if part.Len() > 0 && !yield(part, nil) {
					return
				}
				if changed.Hi > x.Hi { // the changed extent continues into the next piece
					break
				}
			}
		}
	}
}

// differs reports whether a piece that narrow has trimmed is so short that it most likely differs from the volume. Such
// a piece is downloaded without a comparison, which would read the range of its whole pack.
func (k kinship) differs(x archive.Piece) bool { return x.Layer < k.layers && x.Len() < compareBytes }
