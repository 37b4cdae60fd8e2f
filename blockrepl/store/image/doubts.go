package image

import (
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
)

// comes from: a redo that stands still, as on a full disk, while some blocks are in doubt (see Image.InDoubt)
// does:       plays the rest of the redo on those blocks in memory, which shows whether they are intact
// goes to:    the checkpoint, after which the journal can free space

// ResolveDoubts ends InDoubt without writing to the image. Each call of rest must pass to visit, in order, the changes
// that the redo has yet to apply, as far as they are readable. They must be committed. Apply must not run.
//
// A block that one of these changes makes match its checksum is intact, and its checksum covers the writes so far. Any
// other block is marked as bad, because its checksum may lack a write. The marks are durable with the next Sync.
func (im *Image) ResolveDoubts(rest func(visit func(*Change)) error) error {
	return im.patiently(func() error { return im.resolveDoubts(rest) })
}

func (im *Image) resolveDoubts(rest func(visit func(*Change)) error) error {
	im.changing.Lock()
	defer im.changing.Unlock()
	s := &im.sumState
	for blocks := range slices.Chunk(slices.Sorted(maps.Keys(s.doubted)), previewMax) {
		if err := im.failed(); err != nil {
			return err
		}
		unmatched, err := im.preview(blocks, rest)
		if err != nil {
			return err
		}
		im.condemn(unmatched)
		for _, b := range blocks {
			delete(s.doubted, b)
		}
	}
	s.inDoubt.Store(false)
	return nil
}

// preview returns those of the ascending blocks that no partial write in rest makes match their checksums.
func (im *Image) preview(blocks []int64, rest func(visit func(*Change)) error) (unmatched []int64, err error) {
	edges := make([]edge, len(blocks))
	var unreadable repair.Set
	for i, b := range blocks {
		e, x := &edges[i], im.extentOf(b, b+1)
		e.stored = im.sumOf(b)
		e.unreadable = im.readEdge(e.bytes[:x.Len()], x.Lo)
		if e.unreadable != nil {
			unreadable.Append(x)
		}
	}
	if err := im.mayGiveUp(unreadable); err != nil {
		return nil, err
	}
	err = rest(func(c *Change) {
		lo, hi := blocksOf(c.Off, c.Len)
		for i, _ := slices.BinarySearch(blocks, lo); i < len(blocks) && blocks[i] < hi; i++ {
			e, b := &edges[i], blocks[i]
			if c.covers(b) {
				e.stored = sums.Bad // from here on, a match says nothing about the present bytes
			}
			e.overlay(b, c)
			e.right = e.right || e.unreadable == nil && sums.Of(b, e.bytes[:]) == e.stored
		}
	})
	if err != nil {
		return nil, err
	}
	for i, b := range blocks {
		if !edges[i].right {
			unmatched = append(unmatched, b)
		}
	}
	return unmatched, im.failed()
}

// condemn marks suspects as bad, and stores the patches of those that have a draft.
func (im *Image) condemn(blocks []int64) {
	var patches []*sums.Patch
	for _, b := range blocks {
		if draft := im.sumState.drafts[b]; draft != nil {
			patches = append(patches, draft)
		} else if len(im.sums.Patched(b, b+1)) == 0 {
			im.sums.Set(sums.Update{Lo: b, Hi: b + 1, Fill: sums.Bad})
		}
		im.sumState.dropDoubts(b, b+1)
	}
	im.sums.SetPatches(patches...)
}

// abandonSuspects forgets the suspects of changes that will not be completed. It marks those in doubt as bad, because
// their checksums may lack a write, which an outdated image could then undo.
func (im *Image) abandonSuspects() {
	for _, b := range slices.Sorted(maps.Keys(im.sumState.doubted)) {
		im.sums.Set(sums.Update{Lo: b, Hi: b + 1, Fill: sums.Bad})
	}
	im.sumState.forgetSuspects()
}
