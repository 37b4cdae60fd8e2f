package image

import (
	"errors"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a Mirror that has synced its target. Does: reads back from the disk what the Mirror wrote since its
// previous sync. Goes to: the move, which fails if the bytes differ.
//
// Mirror.Switch leads to the deletion of the old image, which may be the volume's only one. The checksums would also
// reveal a new disk that corrupts writes, but only after that deletion.

// ErrNotKept means that the target of a Mirror returns other bytes than it was given.
var ErrNotKept = errors.New("the new disk returns other bytes than were written to it, so the copy is not moved there")

// unread holds the hashes of the blocks that were written and not yet read back, by offset.
type unread map[int64]uint64

// note records the hash of each block that changes write, and forgets the blocks that they trim. The changes consist of
// whole blocks.
func (u unread) note(changes []Change) {
	for _, c := range changes {
		if c.Kind != record.KindWrite {
			maps.DeleteFunc(u, func(off int64, _ uint64) bool { return off >= c.Off && off < c.Off+c.Len })
			continue
		}
		off := c.Off
		for block := range slices.Chunk(c.Data, BlockBytes) {
			u[off] = Hash(block)
			off += BlockBytes
		}
	}
}

// check reads the noted blocks from im, bypassing the page cache, and returns ErrNotKept if a hash differs. It then
// empties u.
func (u unread) check(im *Image) error {
	defer clear(u)
	r := uncached{im: im}
	buf := pageAligned(readStep)
	defer r.close()
	for offs := slices.Sorted(maps.Keys(u)); len(offs) > 0; {
		n := 1
		for n < len(offs) && n < readStep/BlockBytes && offs[n] == offs[n-1]+BlockBytes {
			n++
		}
		x := im.extentOf(blocksOf(offs[0], int64(n)*BlockBytes))
		p := buf[:x.Len()]
		if err := im.withReadLock("read back", x.Lo, x.Len(), func() error { return r.readAt(p, x.Lo) }); err != nil {
			return err
		}
		for block := range slices.Chunk(p, BlockBytes) {
			if Hash(block) != u[offs[0]] {
				return im.wrap("read back", record.Extent{Lo: offs[0], Hi: offs[0] + int64(len(block))}, ErrNotKept)
			}
			offs = offs[1:]
		}
	}
	return nil
}
