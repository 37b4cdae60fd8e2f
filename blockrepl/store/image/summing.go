package image

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: a group of changes, before it is written
// does:       computes the sums of its blocks from its bytes (rule S1), and checks the rest of each block that it
//             changes only in part (rule S2)
// goes to:    the table of sums
//
// After a power cut, the sum of a block that changed since the last Sync may be older or newer than its bytes. The
// redo of a whole block simply replaces both. The redo of a partial write must verify the rest of the block, and an
// older sum cannot do that, because the bytes that it covered are gone. The new sum of such a block is therefore made
// durable before the block changes. If the stored sum does not match, the redo keeps it and replays the partial writes.
// The block matches again after the last write whose sum was stored, unless the rest of it is damaged.

// sumState holds the state for computing the sums (checksums) of the blocks that Apply changes. Image.changing guards it.
type sumState struct {
	updates []sums.Update
	values  []sums.Sum
	// edges holds the blocks that the current group of changes overwrites only in part, by block number. A few that
	// have no valid checksum are kept for later groups, which may overwrite the rest of them.
	edges   map[int64]*edge
	partial bool // the current group changes some block only in part
	used    bool // checksums were computed for some change since Open
	// unconfirmed is set if one of the edges is unreadable, and its failure may yet pass.
	unconfirmed bool

	// drafts holds a patch with all redone writes for each of the first suspects, in case the block turns out to be damaged.
	drafts map[int64]*sums.Patch
	// doubted holds the suspects that have not matched or got a checksum since. inDoubt is the result of Image.InDoubt.
	doubted map[int64]struct{}
	inDoubt atomic.Bool

	// suspects holds the blocks that did not match their checksums during a redo: at most two for each redone change, and
	// each block once. The journal after the checkpoint thus bounds it, and only draftsMax suspects cost more than their
	// numbers. None may be left out, because a damaged block would keep a checksum that lacks the redone writes.
	suspects map[int64]struct{}
	flushed  bool         // the image was fsynced since the redo began
	found    *DamageError // damage to report to Options.OnDamage once the locks are released
}

// edge is a block that a change overwrites only in part. Its whole content is needed to compute its new checksum.
type edge struct {
	bytes      [BlockBytes]byte
	right      bool     // all of bytes is known to be correct
	stored     sums.Sum // the block's stored checksum, which stays in force until right is set
	unread     sums.Sum // the stored checksum of an unreadable block, before it was marked as bad
	covered    uint8    // a bit for each sector that has been overwritten, and so is valid
	damaged    bool     // the current group found the block to be damaged
	unreadable error
	patch      *sums.Patch // describes the content of a block that is not right; nil if that is unknown
	unsaved    bool        // the current group has added to the patch of a bad block
}

// sumGroup computes the new checksums of the blocks that group changes, into sumState.updates. It reads the image without
// the stripe locks, because only its caller changes the image.
func (im *Image) sumGroup(group []Change) {
	s := &im.sumState
	s.updates = s.updates[:0]
	s.values = s.values[:0]
	s.partial = false
	s.unconfirmed = false
	s.used = true
	for i := range group {
		c := &group[i]
		lo, hi := blocksOf(c.Off, c.Len)
		if lo < hi && !c.covers(lo) {
			im.sumEdge(lo, c, group[:i])
			lo++
		}
		if lo < hi && !c.covers(hi-1) {
			im.sumEdge(hi-1, c, group[:i])
			hi--
		}
		if lo < hi {
			s.sumWhole(lo, hi, c)
		}
	}
}

// covers reports whether c replaces all of a block. It is never true for a short last block, because the volume may
// have grown by the time that c is replayed after a crash.
func (c *Change) covers(block int64) bool {
	return c.Off <= block*BlockBytes && (block+1)*BlockBytes <= c.Off+c.Len
}

func (s *sumState) sumWhole(lo, hi int64, c *Change) {
	u := sums.Update{Lo: lo, Hi: hi, Fill: sums.Zero}
	if c.Kind == record.KindWrite {
		first := len(s.values)
		for b := lo; b < hi; b++ {
			s.values = append(s.values, sums.Of(b, c.Data[b*BlockBytes-c.Off:][:BlockBytes]))
		}
		u.Sums = s.values[first:]
	}
	s.updates = append(s.updates, u)
	s.dropEdges(lo, hi)
}

func (s *sumState) dropEdges(lo, hi int64) {
	dropBlocks(s.edges, lo, hi)
	s.dropDoubts(lo, hi)
}

// dropDoubts notes that the sums of the blocks [lo, hi) account for all writes so far.
func (s *sumState) dropDoubts(lo, hi int64) {
	dropBlocks(s.drafts, lo, hi)
	dropBlocks(s.doubted, lo, hi)
}

func dropBlocks[T any](byBlock map[int64]T, lo, hi int64) {
	if hi-lo <= int64(len(byBlock)) {
		for b := lo; b < hi; b++ {
			delete(byBlock, b)
		}
	} else if len(byBlock) > 0 {
		maps.DeleteFunc(byBlock, func(b int64, _ T) bool { return lo <= b && b < hi })
	}
}

// sumEdge computes the new checksum of a block that c changes only in part. If the rest of the block is not known to be
// correct, the block gets no new checksum. earlier are the changes of the group before c.
func (im *Image) sumEdge(block int64, c *Change, earlier []Change) {
	s := &im.sumState
	e := s.edges[block]
	if e == nil {
		e = im.loadEdge(block, earlier)
		s.edges[block] = e
	}
	e.overlay(block, c)
	sum := sums.Of(block, e.bytes[:])
	e.right = e.right || e.covered == 0xff || sum == e.stored
	if e.right {
		s.dropDoubts(block, block+1)
	} else {
		sum = e.stored
	}
	e.unsaved = sum == sums.Bad && e.patch != nil
	if !e.unsaved {
		s.updates = append(s.updates, sums.Update{Lo: block, Hi: block + 1, Fill: sum})
	}
	s.partial = true
}

// overlay applies to e.bytes the part of c that lies in the block, and notes which sectors c overwrites.
func (e *edge) overlay(block int64, c *Change) {
	start := block * BlockBytes
	lo := max(c.Off-start, 0)
	hi := min(c.Off+c.Len-start, BlockBytes)
	if c.Kind == record.KindWrite {
		copy(e.bytes[lo:hi], c.Data[start+lo-c.Off:])
	} else {
		clear(e.bytes[lo:hi])
	}
	for i := (lo + sector - 1) / sector; i < hi/sector; i++ {
		e.covered |= 1 << i
	}
	if e.patch != nil {
		e.patch.Write(e.bytes[lo:hi], lo)
	}
}

// loadEdge returns a block's content after the changes in earlier, and verifies it if it comes from the disk. The last
// of these changes that touches the block, if any, must cover all of the block.
func (im *Image) loadEdge(block int64, earlier []Change) *edge {
	e := new(edge)
	for i := len(earlier) - 1; i >= 0; i-- {
		if earlier[i].covers(block) {
			e.overlay(block, &earlier[i])
			e.right = true
			return e
		}
	}
	x := im.extentOf(block, block+1)
	e.covered = uint8(0xff << (x.Len() / sector)) // the zero padding of a short last block counts as valid
	p := e.bytes[:x.Len()]
	e.unreadable = im.readEdge(p, x.Lo)
	e.stored = im.sumOf(block)
	if e.unreadable == nil && e.stored.Passes(block, e.bytes[:]) {
		e.right = e.stored != sums.None
		return e
	}
	if e.unreadable != nil {
		clear(p)
		e.unread = e.stored
		if im.mayGiveUp(repair.Set{x}) != nil {
			im.sumState.unconfirmed = true
			return e
		}
	}
	im.judgeEdge(block, e)
	return e
}

// checkEdges returns an *unconfirmedError if the current group would give up a block whose failure may yet pass. It then
// forgets the edges, so that the next try reads them again.
func (im *Image) checkEdges() error {
	s := &im.sumState
	if !s.unconfirmed {
		return nil
	}
	var unreadable repair.Set
	for b, e := range s.edges {
		if e.unreadable != nil {
			unreadable = unreadable.With(im.extentOf(b, b+1))
		}
	}
	if len(unreadable) == 0 {
		return nil // a later change of the group replaces the whole block
	}
	clear(s.edges)
	return &unconfirmedError{unreadable}
}

// judgeEdge gives a patch to a block that is unreadable or differs from its checksum. It marks the block as bad, unless
// the redo may yet make it match.
func (im *Image) judgeEdge(block int64, e *edge) {
	s := &im.sumState
	var patched bool
	e.patch, patched = im.sums.Patch(block)
	_, suspect := s.suspects[block]
	switch {
	case patched:
		e.stored = sums.Bad
	case suspect: // a new patch would lack the writes since the block became a suspect
		e.patch = s.drafts[block]
	case len(s.suspects) < draftsMax:
		e.patch = sums.NewPatch(block, e.stored, e.bytes[:])
	}
	if e.unreadable != nil || e.stored == sums.Bad || !im.unsettled() {
		e.stored = sums.Bad
		e.damaged = !suspect || e.unreadable != nil // settle reports a suspect, unless the redo replaces it
		s.dropDoubts(block, block+1)
		return
	}
	s.suspects[block] = struct{}{}
	s.doubted[block] = struct{}{}
	if e.patch != nil {
		s.drafts[block] = e.patch
	}
}

// takeUnsaved returns the patches to which the current group has added, by ascending block.
func (s *sumState) takeUnsaved() (list []*sums.Patch) {
	for _, e := range s.edges {
		if e.unsaved {
			list = append(list, e.patch)
			e.unsaved = false
		}
	}
	slices.SortFunc(list, func(a, b *sums.Patch) int { return cmp.Compare(a.Block, b.Block) })
	return list
}

func (s *sumState) forgetSuspects() {
	clear(s.suspects)
	clear(s.drafts)
	clear(s.doubted)
	s.inDoubt.Store(false)
}

// InDoubt reports whether a redo has written to a part of a block that may be damaged. The caller must then take no
// checkpoint, because only memory knows that the block's checksum may lack that write. If the next redo skipped the
// write, an outdated image could match the checksum, and so undo the write. See also ResolveDoubts.
func (im *Image) InDoubt() bool { return im.sumState.inDoubt.Load() }

// readEdge reads one block that is about to be changed in part. After a failure it tries again past the page cache,
// because a block that stays unreadable is lost.
func (im *Image) readEdge(p []byte, off int64) error {
	if im.fetch(p, off) == nil {
		return nil
	}
	disk := uncached{im: im}
	buf := pageAligned(int64(len(p)))
	defer disk.close()
	if unreadable := disk.fetch(buf, off); unreadable != nil {
		return unreadable.Cause
	}
	copy(p, buf)
	return nil
}

func (im *Image) sumOf(block int64) sums.Sum {
	var s [1]sums.Sum
	im.sums.Get(s[:], block)
	return s[0]
}

// unsettled reports whether intact blocks may differ from their checksums: during a redo, or while a full disk has left
// changes half applied. The caller holds im.changing.
func (im *Image) unsettled() bool { return im.redoing.Load() || im.torn.left > 0 }

// storeSums stores the checksums of the group of changes that is about to be written. If the group changes a block in
// part, it makes them durable first. The caller holds the group's stripe locks.
func (im *Image) storeSums() error {
	s := &im.sumState
	if s.partial && im.redoing.Load() && !s.flushed {
		// Sync the image first, because the new checksums cover bytes that a killed process may have left only in the
		// page cache.
		if err := im.flush(); err != nil {
			return err
		}
		s.flushed = true
	}
	im.sums.Set(s.updates...)
	if s.partial {
		im.sums.SetPatches(s.takeUnsaved()...)
		im.sums.Sync()
	}
	return nil
}

// finishEdges records which partly changed blocks of the group are damaged. It overwrites the unreadable ones with
// zeroes, because the kernel would have to read them to change a part. The caller holds the stripe locks.
func (im *Image) finishEdges() (err error) {
	s := &im.sumState
	if !s.partial {
		return nil
	}
	for _, b := range slices.Sorted(maps.Keys(s.edges)) {
		e, x := s.edges[b], im.extentOf(b, b+1)
		if e.unreadable != nil && err == nil {
			err = im.writing(x, func() error { return im.disk.writev([][]byte{zeroes[:x.Len()]}, x.Lo) })
			im.changed(x.Lo, x.Len())
		}
		if e.unreadable != nil && err != nil { // restore the checksum: the whole disk may have failed, and return with the block intact
			im.sums.Set(sums.Update{Lo: b, Hi: b + 1, Fill: e.unread})
			im.sums.Sync()
		}
		if e.damaged && !e.right && !isUnconfirmed(err) {
			s.note(x, e.unreadable)
		}
		e.damaged = false
		e.unreadable = nil
		if e.right || e.stored != sums.Bad && e.stored != sums.None {
			delete(s.edges, b)
		}
	}
	if len(s.edges) > edgesMax || isUnconfirmed(err) { // the next try then reads and reports the blocks again
		clear(s.edges)
	}
	return err
}

// note adds the damaged extent x to s.found, as unreadable if that error is not nil, and otherwise as wrong. Extents
// come in any order, so finishChange sorts them.
func (s *sumState) note(x record.Extent, unreadable error) {
	if s.found == nil {
		s.found = &DamageError{}
	}
	if unreadable != nil {
		s.found.Unreadable = append(s.found.Unreadable, x)
		s.found.Cause = unreadable
	} else {
		s.found.Wrong = append(s.found.Wrong, x)
	}
}

// settle checks again the blocks that did not match their checksums during a redo, once all changes have been applied
// again. It marks those that still do not match as bad.
func (im *Image) settle() {
	s := &im.sumState
	if len(s.suspects) == 0 || im.unsettled() || im.halt.Load() != nil {
		return
	}
	p := make([]byte, BlockBytes)
	var damaged []int64
	for _, b := range slices.Sorted(maps.Keys(s.suspects)) {
		x := im.extentOf(b, b+1)
		if x.Len() <= 0 {
			continue // the volume has shrunk
		}
		if damage := im.readBlocks(p[:x.Len()], x.Lo, im.fetch); damage != nil && im.failed() == nil {
			// The checksum of a block that is not in doubt covers all writes, and stays for when the block is readable again.
			if _, doubted := s.doubted[b]; doubted || damage.Cause == nil {
				damaged = append(damaged, b)
			}
			s.note(x, damage.Cause)
		}
	}
	im.condemn(damaged)
	s.forgetSuspects()
}

// finishChange unlocks im.changing, and then passes the damage that was found under that lock to Options.OnDamage.
func (im *Image) finishChange() {
	var found *DamageError
	if im.sums != nil && im.failed() == nil {
		im.settle()
		if im.torn.left == 0 { // torn changes do not count as applied, and a full disk needs checkpoints
			im.sumState.inDoubt.Store(len(im.sumState.doubted) > 0)
		}
		im.sums.Bound()
		found = im.sumState.found
		im.sumState.found = nil
	}
	im.changing.Unlock()
	if found != nil && im.onDamage != nil {
		found.Wrong = (&DamageError{Wrong: found.Wrong}).Extents()
		found.Unreadable = (&DamageError{Wrong: found.Unreadable}).Extents()
		im.onDamage(found, false)
	}
}

// BeginRedo starts crash recovery: it declares that the image may already hold changes that are about to be applied
// again. Call it after Open.
func (im *Image) BeginRedo() { im.redoing.Store(true) }

// EndRedo ends crash recovery: it declares that every change that the image may have held at Open has been applied
// again.
func (im *Image) EndRedo() {
	im.changing.Lock()
	defer im.finishChange()
	im.redoing.Store(false)
}

// AbandonRedo ends crash recovery (see BeginRedo) before it is complete. It is for an image that is about to be
// compared with another and overwritten.
func (im *Image) AbandonRedo() {
	im.changing.Lock()
	defer im.changing.Unlock()
	im.redoing.Store(false)
	im.abandonSuspects()
}

// Redoing reports whether crash recovery is under way: BeginRedo was called, but not yet EndRedo or AbandonRedo. Blocks
// may then differ from their checksums without being damaged.
func (im *Image) Redoing() bool { return im.redoing.Load() }
