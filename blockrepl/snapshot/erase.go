package snapshot

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, before trims and writes of zeroes. Does: decides whether their old contents must move to
// the journal a part at a time, and cuts the parts. Goes to: the applier, which saves and erases each part in turn.
//
// If the image shares the journal's disk, each erased part frees the space for the next. So a trim of any size needs
// no more than one part, and costs no snapshot.

// PartBytes is the most data in one part.
const PartBytes = 4 << 20

// freeingFor is how long a file system may take to show the space of erased blocks, as btrfs does.
const freeingFor = 3 * time.Second

// Tight reports whether the erasing changes must go in parts and free their blocks, because saving their old contents at
// once would cost history or snapshots.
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
	return err == nil && bytes > spare // Keep meets the same error
}

// Part returns the first part of an extent that is being erased. If space is scarce and another file keeps most of the
// blocks in use, erasing gains nothing. The part is then all of x, and Keep makes space for it as for a write.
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

// noteErased notes that the old contents of changes are saved, and that trims among them will free as much.
func (p *Store) noteErased(changes []image.Change) {
	trims := slices.ContainsFunc(changes, func(c image.Change) bool { return c.Kind == record.KindTrim && c.Len > pieceBytes })
	if trims && p.o.Image.CanFree(record.KindTrim, p.o.FileSystem) {
		p.freeingUntil.Store(new(time.Now().Add(freeingFor)))
	}
}

// freeing reports whether the space of a trim may not show yet.
func (p *Store) freeing() bool {
	until := p.freeingUntil.Load()
	return until != nil && time.Now().Before(*until)
}
