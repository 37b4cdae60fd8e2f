package sums

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// comes from: an image, before it writes to a part of a damaged block
// does:       stores the block's Patch, and makes the patch's seal (its checksum) the sum of the block
// goes to:    the image's repairs
//
// A patch is in force only while the table has its seal. So whatever gives the block another sum also ends the patch,
// even a release that knows no patches, and an outdated patch can never undo a write. No content matches a seal, so
// reads of the block fail.

const (
	// PatchesMax bounds the patches of a table. Further blocks become Bad, and only a current copy can repair them.
	PatchesMax = 8192
	// slotBytes is the distance between two patches. They share no page, so a torn write harms no other patch.
	slotBytes = 3 * BlockBytes
)

// patches is the index of a table's file of patches.
type patches struct {
	mu     clock.Mutex // held over the file's I/O, and taken before the table's other locks
	slots  []slot
	warned bool
}

// loadPatches reads the headers of the stored patches.
func (t *Table) loadPatches() {
	file, err := t.files.store().files.Open(t.files.path(patchesSuffix))
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			t.warnOfPatches(err)
		}
		return
	}
	defer file.Close() // nothing was written
	header := make([]byte, headerBytes)
	for i := range int64(PatchesMax) {
		if n, _ := (patient{file}).ReadAt(header, i*slotBytes); n < headerBytes {
			return
		}
		t.patches.slots = append(t.patches.slots, decodeSlot(header))
	}
}

func (t *Table) warnOfPatches(err error) {
	if !t.patches.warned {
		t.files.warn("the writes to a damaged block are not recorded, so a former copy cannot repair that block", err)
	}
	t.patches.warned = true
}

func (t *Table) inForce(s slot) bool {
	var sum [1]Sum
	t.Get(sum[:], s.block)
	return s.seal != Zero && s.seal == sum[0]
}

// Patched returns the blocks within [lo, hi) whose sums are the seals of patches, ascending. They count as Bad.
func (t *Table) Patched(lo, hi int64) (blocks []int64) {
	t.patches.mu.Lock()
	defer t.patches.mu.Unlock()
	for _, s := range t.patches.slots {
		if lo <= s.block && s.block < hi && t.inForce(s) {
			blocks = append(blocks, s.block)
		}
	}
	slices.Sort(blocks)
	return slices.Compact(blocks)
}

// Patch reports whether a block's sum is the seal of a patch. It also returns that patch, or nil if it is unreadable.
func (t *Table) Patch(block int64) (p *Patch, patched bool) {
	t.patches.mu.Lock()
	defer t.patches.mu.Unlock()
	for i, s := range t.patches.slots {
		if p == nil && s.block == block && t.inForce(s) {
			p, patched = t.readPatch(i), true
		}
	}
	return p, patched
}

func (t *Table) readPatch(i int) *Patch {
	file, err := t.files.store().files.Open(t.files.path(patchesSuffix))
	if err != nil {
		return nil
	}
	defer file.Close() // nothing was written
	stored := make([]byte, patchBytes)
	_, _ = file.ReadAt(stored, int64(i)*slotBytes) // after an error the seal does not match
	return decodePatch(stored, t.patches.slots[i])
}

// SetPatches durably replaces what is known about some damaged blocks. A block whose patch cannot be stored becomes Bad.
func (t *Table) SetPatches(list ...*Patch) {
	if len(list) == 0 {
		return
	}
	t.patches.mu.Lock()
	defer t.patches.mu.Unlock()
	t.Sync() // so that a crash cannot bring back the seal of a slot that is reused
	seals, err := t.writePatches(slices.DeleteFunc(slices.Clone(list), func(p *Patch) bool { return len(p.Written) == 0 }))
	if err != nil {
		t.warnOfPatches(fmt.Errorf("write %s: %w", t.files.path(patchesSuffix), err))
	}
	for _, p := range list {
		sum, stored := seals[p.Block]
		if len(p.Written) == 0 {
			sum = p.Before
		} else if !stored {
			sum = Bad
		}
		t.Set(Update{Lo: p.Block, Hi: p.Block + 1, Fill: sum})
	}
	t.Sync()
}

// writePatches writes patches to slots that are not in force, and returns the seals of those that are durable, by block.
func (t *Table) writePatches(list []*Patch) (seals map[int64]Sum, full error) {
	if len(list) == 0 {
		return nil, nil
	}
	store := t.files.store()
	file, err := store.files.Open(t.files.path(patchesSuffix))
	if errors.Is(err, fs.ErrNotExist) {
		file, err = store.files.Create(t.files.path(patchesSuffix))
	}
	if err != nil {
		return nil, err
	}
	defer file.Close() // all that matters was synced
	seals = map[int64]Sum{}
	i := -1
	for _, p := range list {
		i = t.freeSlot(i + 1)
		if i == PatchesMax {
			full = fmt.Errorf("more than %d damaged blocks were written in part", PatchesMax)
			break
		}
		stored, s := p.encode()
		if _, err := file.WriteAt(stored, int64(i)*slotBytes); err != nil {
			return nil, err
		}
		t.patches.slots[i] = s
		seals[p.Block] = s.seal
	}
	if err := errors.Join(file.Sync(), store.files.SyncDir(store.dir)); err != nil {
		return nil, err
	}
	return seals, full
}

// freeSlot returns the first slot from i on that is not in force, or PatchesMax.
func (t *Table) freeSlot(i int) int {
	for i < len(t.patches.slots) && t.inForce(t.patches.slots[i]) {
		i++
	}
	if i == len(t.patches.slots) && i < PatchesMax {
		t.patches.slots = append(t.patches.slots, slot{})
	}
	return i
}

// tidyPatches removes the file once none of its patches is in force.
func (t *Table) tidyPatches() {
	t.patches.mu.Lock()
	defer t.patches.mu.Unlock()
	if len(t.patches.slots) == 0 || slices.ContainsFunc(t.patches.slots, t.inForce) {
		return
	}
	t.Sync()
	t.patches.slots = nil
	_ = t.files.store().files.Remove(t.files.path(patchesSuffix)) // only to free space
}
