package snapshot

import (
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, before trims and writes of zeroes. Does: decides whether their old contents must move to the
// journal one part at a time, and splits them into parts. Goes to: the applier, which saves and erases each part in
// turn.
//
// If the image shares the journal's disk, each erased part frees the space for the next. So a trim of any size needs
// space for only one part.

// PartBytes is the most data in one part of a large trim or write of zeroes; see Store.Part.
const PartBytes = 4 << 20

// Tight reports whether the trims and writes of zeroes in erasing must be applied in parts, each of which frees its
// blocks in the image. That is so if saving all their old contents at once would need the space of history, or more
// than is free.
func (p *Store) Tight(erasing []image.Change) bool {
	if p.idle.Load() {
		return false
	}
	var extents []record.Extent
	var bytes int64
	for _, c := range erasing {
		if !p.o.Image.CanFree(c.Kind, p.o.FileSystem) {
			return false
		}
		extents = append(extents, record.Extent{Lo: c.Off, Hi: c.Off + c.Len})
		bytes += c.Len
	}
	spare := p.spareSpace()
	if bytes <= spare {
		return false
	}
	bytes, err := p.dataBytes(extents)
	return err == nil && bytes > spare // An error is dropped here, because Keep meets it too and reports it.
}

// Part returns the first part of extent x, which is being trimmed or zeroed. The part holds about PartBytes of data. If
// space is scarce and another file shares most of the blocks, erasing them frees nothing. The part is then all of x,
// and Keep makes space for it as for a write.
func (p *Store) Part(x record.Extent) (record.Extent, error) {
	if p.idle.Load() || p.FreeSpace() < PartBytes && p.o.Image.Shared(x) > 0.5 {
		return x, nil
	}
	end := x.Lo
	for left := int64(PartBytes); left > 0 && end < x.Hi; {
		to, hole, err := p.o.Image.SegmentBefore(end, x.Hi)
		if err != nil {
			return x, err
		}
		if !hole {
			to = min(to, end+left)
			left -= to - end
		}
		end = to
	}
	x.Hi = min(x.Hi, (end+blockBytes-1)&^(blockBytes-1))
	return x, nil
}
