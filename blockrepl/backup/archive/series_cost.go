package archive

import (
	"context"
	"math/bits"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a Series. Does: estimates from the indexes what its restore needs. Goes to: the report, and the reservation
// of space.

// SeriesCost estimates the needs of a restore with snapshots, in bytes. It is too high where blocks were discarded, or
// where two bases store equal blocks in different objects and the records between the bases are gone.
type SeriesCost struct {
	Data int64 // the space of the image
	Old  int64 // the space of the old contents that the snapshots keep
	Read int64 // the download
}

// Cost estimates the needs of the series.
func (s Series) Cost(ctx context.Context) (cost SeriesCost, err error) {
	data := newBlockSet(record.MaxSize) // the blocks that any stage so far has written
	var from *Stage
	for _, stage := range s {
		changed, filled := newBlockSet(record.MaxSize), newBlockSet(record.MaxSize)
		err := stage.changesSince(ctx, from, func(u update) {
			changed.add(u.Extent)
			if u.effect == effectWrite {
				filled.add(u.Extent)
			}
		})
		if err != nil {
			return cost, err
		}
		cost.Old += changed.sharedBytes(data)
		cost.Read += stage.readBytes(from)
		for x := range filled.extents() {
			data.add(x)
		}
		from = stage
	}
	cost.Data = data.sharedBytes(data)
	return cost, nil
}

// changesSince visits the extents in which s may differ from an earlier stage, or from an empty volume if that is nil.
func (s *Stage) changesSince(ctx context.Context, from *Stage, visit func(update)) error {
	if s.between != nil {
		// The restore itself may not need these records, so their damage must not stop it.
		if err := s.a.visitUpdates(ctx, s.between, from.last.Seq, s.last.Seq, visit); !isUnreadable(err) {
			return err
		}
	}
	if err := s.baseChanges(ctx, from, visit); err != nil {
		return err
	}
	return s.ownUpdates(ctx, visit)
}

// readBytes estimates the download for s after the stage from, which may be nil.
func (s *Stage) readBytes(from *Stage) int64 {
	switch {
	case from == nil:
		return s.ReadBytes()
	case s.sharesBase(from):
		return s.segmentsBytes(segmentsWithin(s.segments, from.last.Seq, s.last.Seq))
	}
	added := *s.Base
	added.Layers = slices.DeleteFunc(slices.Clone(added.Layers), func(l layer) bool {
		return slices.ContainsFunc(from.Base.Layers, func(o layer) bool { return sameContent(l, o) })
	})
	return added.readBytes() + s.segmentsBytes(s.segments)
}

// sharedBytes returns the size of the blocks that are in both sets.
func (s *blockSet) sharedBytes(o *blockSet) (bytes int64) {
	for region, own := range s.regions {
		other, present := o.regions[region]
		for i := 0; present && i < bitmapBlocks/64; i++ {
			word := ^uint64(0)
			if own != nil {
				word &= own[i]
			}
			if other != nil {
				word &= other[i]
			}
			bytes += int64(bits.OnesCount64(word)) * blockBytes
		}
	}
	return bytes
}
