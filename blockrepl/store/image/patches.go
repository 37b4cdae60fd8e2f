package image

import "github.com/blockrepl/blockrepl/blockrepl/store/sums"

// comes from: a copy that has received lost blocks through a resync, and so has no checksums for them
// does:       hands out, and takes over, what is known about the right content of such blocks
// goes to:    Restore, which needs that to accept the bytes of a former copy

// Patch returns what is known about the right content of a block: its checksum, or else an earlier checksum and the
// writes since. It returns nil if nothing is known.
func (im *Image) Patch(block int64) (p *sums.Patch, err error) {
	err = im.withReadLock("look up", block*BlockBytes, 1, func() error {
		if im.sums == nil {
			return nil
		}
		var patched bool
		p, patched = im.sums.Patch(block)
		if plain := (sums.Patch{Block: block, Before: im.sumOf(block)}); !patched && plain.Valid() {
			p = &plain
		}
		return nil
	})
	return p, err
}

// Inherit durably takes over the patches of those blocks that are known bad, and have no patch. The patches must lie within
// the n bytes at off, and include the last applied change, so the caller must ensure that Apply does not run.
func (im *Image) Inherit(list []*sums.Patch, off, n int64) error {
	return im.withWriteLock("inherit", off, n, func(_, _ int64) error {
		if im.sums == nil || im.unsettled() {
			return nil
		}
		var needed []*sums.Patch
		for _, p := range list {
			if own, patched := im.sums.Patch(p.Block); patched && own == nil || im.sumOf(p.Block) == sums.Bad {
				needed = append(needed, p)
			}
		}
		im.sums.SetPatches(needed...)
		return nil
	})
}
