package archive

import (
	"context"
	"iter"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the first base of an activated standby, and a failback, in which the former source follows that standby.
// Does: names the blocks in which the two volumes may differ, from the records of changes of both. Goes to: patch.go,
// which then reads no other blocks.

const (
	// departureMax bounds the extents of a Departure, because every later base repeats them. Beyond it, neighbouring
	// extents are merged, and the gaps between them count as changed.
	departureMax = 1024
	// compareBytes is the least length at which a piece that may differ is compared with the volume before it is
	// downloaded.
	compareBytes = 1 << 20
)

// Departure says that a layer and those below it equal the state of another volume after record Number, except in the
// extents Changed. The other volume is the former source of an activated standby.
type Departure struct {
	Volume record.VolumeID `json:"volume"`
	Epoch  record.Epoch    `json:"epoch"`
	Number record.Seq      `json:"number"`
	// Sum and EpochSum complete the position of that record (epochs.Position). Servers before 0.6.0 did not write them.
	Sum      uint64 `json:"sum,omitempty,string"`
	EpochSum uint64 `json:"epoch_sum,omitempty,string"`
	// Changed lists the start and the end of each extent, ascending.
	Changed [][2]int64 `json:"changed,omitempty"`
}

// Activation describes the moment at which a standby stopped following.
type Activation struct {
	Departure            // the source volume's state at the activation, without Changed
	Since     record.Seq // the standby's own record number at the activation
	Changes   Changes    // the extents that the standby has changed since, ascending
}

// departure returns the Departure to store in the new base, or nil. Only the first base after a standby's activation
// gets one.
func (c *Copy) departure(ctx context.Context) *Departure {
	if c.u.Activation == nil {
		return nil
	}
	a := c.u.Activation()
	if a == nil || c.from.Seq < a.Since || slices.ContainsFunc(c.bases, func(b BaseName) bool { return b.From.Seq >= a.Since }) {
		return nil
	}
	var list coarseList
	if !a.Changes(ctx, list.add) {
		return nil
	}
	a.Departure.Changed = list.extents
	return &a.Departure
}

// coarseList covers ascending extents with at most departureMax extents, by merging close neighbours.
type coarseList struct {
	extents [][2]int64
	gap     int64 // extents at most this far apart are merged
}

func (l *coarseList) add(x record.Extent) {
	if last := len(l.extents) - 1; last >= 0 && x.Lo-l.extents[last][1] <= l.gap {
		l.extents[last][1] = x.Hi
		return
	}
	l.extents = append(l.extents, [2]int64{x.Lo, x.Hi})
	if len(l.extents) > departureMax {
		finer := l.extents
		l.extents = nil
		l.gap = max(2*l.gap, blockBytes)
		for _, e := range finer {
			l.add(record.Extent{Lo: e[0], Hi: e[1]})
		}
	}
}

// kinship is what a Patcher learns from a Departure: the lowest layers of a base differ from the patched volume only in
// the blocks of changed. layers is the number of those layers.
type kinship struct {
	layers  int
	changed *blockSet
}

// kinshipWith finds the blocks in which the lowest layers of a base may differ from the patched volume. It returns the
// zero value unless the base has a Departure from a state that the volume has had, and the volume can say what it has
// changed since.
func (p *Patcher) kinshipWith(ctx context.Context, base *Base) kinship {
	for i, l := range slices.Backward(base.Layers) {
		d := l.Departure
		if d == nil || p.ChangesSince == nil {
			continue
		}
		changed := newBlockSet(base.Size)
		if own := p.ChangesSince(d.Volume, d.position()); own == nil || !own(ctx, changed.add) {
			continue
		}
		for _, e := range d.Changed {
			changed.add(record.Extent{Lo: max(0, e[0]), Hi: e[1]})
		}
		return kinship{i + 1, changed}
	}
	return kinship{}
}

// narrow trims the pieces of the lowest k.layers layers to the blocks in k.changed. Pieces of higher layers pass
// unchanged.
func (k kinship) narrow(pieces iter.Seq2[piece, error]) iter.Seq2[piece, error] {
	if k.changed == nil {
		return pieces
	}
	return func(yield func(piece, error) bool) {
		next, stop := iter.Pull(k.changed.extents())
		defer stop()
		changed, more := next()
		for x, err := range pieces {
			if err != nil || x.layer >= k.layers {
				if !yield(x, err) {
					return
				}
				continue
			}
			for ; more && changed.Lo < x.Hi; changed, more = next() {
				part := x
				part.Extent = record.Extent{Lo: max(x.Lo, changed.Lo), Hi: min(x.Hi, changed.Hi)}
				part.at += part.Lo - x.Lo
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
func (k kinship) differs(x piece) bool { return x.layer < k.layers && x.Len() < compareBytes }
