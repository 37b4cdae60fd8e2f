package archive

import (
	"context"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the bases from which some states are restored. Does: lists the objects that those states need. Goes to:
// pruning, which deletes the other objects; object lock, which protects these; and verify.go, which reads them.
//
// A state needs its base, the base's chunks, and all log segments after the base's start. That includes the segments
// after the state, because a restore follows their chain from the end. The base of a snapshot needs no segments.

// Plan lists the objects that some states of one volume need.
type Plan struct {
	Bases  []BaseName
	Chunks []Sum // ascending

	a      *Archive
	layers map[Sum]bool // the layers whose objects Chunks has, by Layer.Objects
}

// Plan returns the plan of the states that are restored from these bases.
func (a *Archive) Plan(ctx context.Context, bases ...BaseName) (*Plan, error) {
	p := a.EmptyPlan()
	for _, name := range bases {
		if _, err := p.Add(ctx, name); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// EmptyPlan returns the plan of no state.
func (a *Archive) EmptyPlan() *Plan { return &Plan{a: a, layers: map[Sum]bool{}} }

// Add adds the states that are restored from a base, and returns the chunks that p lacked. It reads only the layers that
// p lacks. After an error p is unchanged.
func (p *Plan) Add(ctx context.Context, name BaseName) (fresh []Sum, err error) {
	if slices.Contains(p.Bases, name) {
		return nil, nil
	}
	b, err := p.a.Base(ctx, name)
	if err != nil {
		return nil, err
	}
	return p.add(ctx, b)
}

func (p *Plan) add(ctx context.Context, b *Base) (fresh []Sum, err error) {
	unread := slices.DeleteFunc(b.allLayers(), func(l Layer) bool { return l.chunks == nil && p.layers[l.Objects] })
	err = objstore.Prefetch(ctx, unread, p.a.objectsOrRebuilt, func(_ Layer, sums []Sum) error {
		fresh = append(fresh, slices.DeleteFunc(sums, p.NeedsChunk)...)
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, l := range b.Layers {
		p.layers[l.Objects] = true
	}
	slices.SortFunc(fresh, compareSums)
	fresh = slices.Compact(fresh)
	p.Bases = append(p.Bases, b.BaseName)
	p.Chunks = append(p.Chunks, fresh...)
	slices.SortFunc(p.Chunks, compareSums)
	return fresh, nil
}

// NeedsChunk reports whether a state of p needs the chunk.
func (p *Plan) NeedsChunk(sum Sum) bool { return contains(p.Chunks, sum) }

// LowestStart returns the record number after which the states of these bases need all log segments. It is the highest
// possible number if they need none.
func LowestStart(bases []BaseName) record.Seq {
	low := record.Seq(math.MaxUint64)
	for _, b := range bases {
		if !b.OfSnapshot() {
			low = min(low, b.From.Seq)
		}
	}
	return low
}

// objectsOf lists all objects of a layer.
func (a *Archive) objectsOf(ctx context.Context, l Layer) ([]Sum, error) {
	if l.chunks != nil {
		return sumsOf(l.chunks), nil
	}
	sums, err := readLayerIndex(ctx, a, l.Objects, decodeSums)
	if err != nil {
		return nil, err
	}
	return append(sums, l.Objects), nil
}

// objectsOrRebuilt is objectsOf, but reads the layer's pages if its list of objects is lost. Otherwise no chunk could be
// deleted until the last base with that layer has expired.
func (a *Archive) objectsOrRebuilt(ctx context.Context, l Layer) ([]Sum, error) {
	sums, err := a.objectsOf(ctx, l)
	if !IsDamage(ColdAsLost(err)) {
		return sums, err
	}
	r := &BaseReader{Archive: a}
	pages, err := r.directory(ctx, l)
	if err != nil {
		return nil, err
	}
	sums = []Sum{l.Objects, l.Directory}
	err = objstore.Prefetch(ctx, pages, r.page, func(ref PageRef, runs []PackRun) error {
		sums = append(sums, ref.sum)
		for _, x := range runs {
			if !x.Zero && x.pack.Sum != sums[len(sums)-1] {
				sums = append(sums, x.pack.Sum)
			}
		}
		return nil
	})
	return sums, err
}
