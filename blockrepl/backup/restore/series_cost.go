package restore

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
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
	data := archive.NewBlockSet(record.MaxSize) // the blocks that any stage so far has written
	var from *Stage
	for _, stage := range s {
		changed, filled := archive.NewBlockSet(record.MaxSize), archive.NewBlockSet(record.MaxSize)
		err := stage.changesSince(ctx, from, func(u archive.Update) {
			changed.Add(u.Extent)
			if u.Effect == archive.EffectWrite {
				filled.Add(u.Extent)
			}
		})
		if err != nil {
			return cost, err
		}
		cost.Old += changed.SharedBytes(data)
		cost.Read += stage.readBytes(from)
		for x := range filled.Extents() {
			data.Add(x)
		}
		from = stage
	}
	cost.Data = data.SharedBytes(data)
	return cost, nil
}

// ChangesSince visits the extents in which s may differ from an earlier stage, or from an empty volume if that is nil.
func (s *Stage) changesSince(ctx context.Context, from *Stage, visit func(archive.Update)) error {
	if s.between != nil {
		// The restore itself may not need these records, so their damage must not stop it.
		if err := visitUpdates(ctx, s.Archive, s.between, from.last.Seq, s.last.Seq, visit); !archive.IsUnreadable(err) {
			return err
		}
	}
	if err := s.baseChanges(ctx, from, visit); err != nil {
		return err
	}
	return s.ownUpdates(ctx, visit)
}

// ReadBytes estimates the download for s after the stage from, which may be nil.
func (s *Stage) readBytes(from *Stage) int64 {
	switch {
	case from == nil:
		return s.ReadBytes()
	case s.sharesBase(from):
		return s.segmentsBytes(segmentsWithin(s.segments, from.last.Seq, s.last.Seq))
	}
	added := *s.Base
	added.Layers = slices.DeleteFunc(slices.Clone(added.Layers), func(l archive.Layer) bool {
		return slices.ContainsFunc(from.Base.Layers, func(o archive.Layer) bool { return archive.SameContent(l, o) })
	})
	return added.ReadBytes() + s.segmentsBytes(s.segments)
}
