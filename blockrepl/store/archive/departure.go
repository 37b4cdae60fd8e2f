package archive

import (
	"context"
	"iter"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the first base of an activated standby, and the way back of its former source. Does: names the blocks in
// which the two may differ, from the records of changes of both. Goes to: patch.go, which then reads no others.

const (
	// departureMax bounds the extents of a Departure, which every later base repeats. Beyond it, gaps count as changed.
	departureMax = 1024
	// compareBytes is the length from which a piece that may differ is compared before it is fetched.
	compareBytes = 1 << 20
)

// Departure says that a layer and those below it hold a state of another volume, except in some extents.
type Departure struct {
	Volume record.VolumeID `json:"volume"`
	Epoch  record.Epoch    `json:"epoch"`
	Number record.Seq      `json:"number"`
	// Changed lists the start and the end of each extent, ascending.
	Changed [][2]int64 `json:"changed,omitempty"`
}

// Activation describes the moment at which a standby stopped following.
type Activation struct {
	Departure            // the source's state, without Changed
	Since     record.Seq // the standby's own number then
	Changes   Changes    // of the standby since, in ascending order
}

// departure returns what the base must say of the volume's activation, or nil. Only the first base since says it.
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

// coarseList covers ascending extents by at most departureMax.
type coarseList struct {
	extents [][2]int64
	gap     int64 // shorter gaps are closed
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

// kinship is what a Patcher knows of a base from a Departure: its first layers differ from the volume only in changed.
type kinship struct {
	layers  int
	changed *blockSet
}

// kinshipWith returns the zero value unless the base departs from a state that the volume has had, and the volume can
// say what it has changed since.
func (p *Patcher) kinshipWith(ctx context.Context, base *Base) kinship {
	for i, l := range slices.Backward(base.Layers) {
		d := l.Departure
		if d == nil || p.ChangesSince == nil {
			continue
		}
		changed := newBlockSet(base.Size)
		if own := p.ChangesSince(d.Volume, d.Epoch, d.Number); own == nil || !own(ctx, changed.add) {
			continue
		}
		for _, e := range d.Changed {
			changed.add(record.Extent{Lo: max(0, e[0]), Hi: e[1]})
		}
		return kinship{i + 1, changed}
	}
	return kinship{}
}

// narrow cuts the pieces of the kindred layers to the changed blocks.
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
				if changed.Hi > x.Hi { // the next piece has the rest
					break
				}
			}
		}
	}
}

// differs reports whether a narrowed piece is so short that it most likely differs. Comparing would read its whole pack.
func (k kinship) differs(x piece) bool { return x.layer < k.layers && x.Len() < compareBytes }
