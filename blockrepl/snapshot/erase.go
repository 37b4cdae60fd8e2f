package snapshot

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, before trims and writes of zeroes. Does: decides whether their old contents must move to the
// journal one part at a time, and splits them into parts. Goes to: the applier, which saves and erases each part in
// turn.
//
// If the image shares the journal's disk, each erased part frees the space for the next. So a trim of any size needs
// space for only one part, and no snapshot is dropped for it.

// PartBytes is the most data in one part of a large trim or write of zeroes; see Store.Part.
const PartBytes = 4 << 20

// freeingFor is how long a file system may take to show the space of erased blocks, as btrfs does.
const freeingFor = 3 * time.Second

// Tight reports whether the trims and writes of zeroes in erasing must be applied in parts, each of which frees its
// blocks in the image. That is so if saving all their old contents at once would need the space of history or
// snapshots.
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

// noteErased is called once the old contents of changes are saved. If the changes include a large trim that frees space
// on the journal's disk, it makes freeing report true for a while.
func (p *Store) noteErased(changes []image.Change) {
	trims := slices.ContainsFunc(changes, func(c image.Change) bool { return c.Kind == record.KindTrim && c.Len > pieceBytes })
	if trims && p.o.Image.CanFree(record.KindTrim, p.o.FileSystem) {
		p.freeingUntil.Store(new(time.Now().Add(freeingFor)))
	}
}

// freeing reports whether a trim was so recent that the file system may not show the freed space yet.
func (p *Store) freeing() bool {
	until := p.freeingUntil.Load()
	return until != nil && time.Now().Before(*until)
}
