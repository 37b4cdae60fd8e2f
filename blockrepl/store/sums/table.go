package sums

import (
	"iter"
	"sync"
	"sync/atomic"
)

// comes from: an image, which sets the checksums of the blocks that it writes, and looks up those of the blocks that it reads
// does:       keeps the changed checksums in memory, as an overlay on the pages of the table's file
// goes to:    log.go, which makes the changes durable

// Table holds the sums of one image. Its methods are safe for concurrent use. None returns an error: a sum that
// cannot be stored or read becomes None.
type Table struct {
	// mu guards regions, pending and since, and is never held over I/O.
	mu      sync.RWMutex
	regions []region // all blocks beyond them are Zero
	pending []byte   // encoded changes that are not in the log yet
	since   []byte   // encoded changes since the fold under way began; nil without one

	changedBytes, cachedBytes account

	files   *files
	patches patches
}

// region holds the checksums of regionBlocks adjacent blocks. A block's sum is in changed if it was set since the last
// fold, and otherwise in the pages to which ref leads.
type region struct {
	ref ref
	// The checksums that were set since the table's pages were last written (a fold), by leaf; nil if there are none.
	changed *[regionLeaves]*leaf
	cached  *cachedRegion // ref's page; nil if it is not in memory
}

// account counts a table's memory, and adds it to that of its Store.
type account struct {
	own   atomic.Int64
	total *atomic.Int64
}

func (a *account) add(n int64) {
	if n == 0 {
		return
	}
	a.own.Add(n)
	a.total.Add(n)
}

// Update sets the checksums of the blocks [Lo, Hi).
type Update struct {
	Lo, Hi int64
	Sums   []Sum // one for each block; nil: all get Fill
	Fill   Sum
}

// Set applies the updates in order. They are durable after the next Sync, and may be earlier. It does no I/O.
func (t *Table) Set(updates ...Update) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := len(t.pending)
	grown := int64(0)
	for _, u := range updates {
		u.Hi = min(u.Hi, blocksMax)
		if u.Lo >= u.Hi {
			continue
		}
		grown += t.setLocked(&u)
		t.pending = appendUpdate(t.pending, &u)
	}
	if t.since != nil {
		t.since = append(t.since, t.pending[before:]...)
	}
	t.changedBytes.add(grown)
}

// setLocked applies an update in memory, and returns by how many bytes the memory of the changes has grown.
func (t *Table) setLocked(u *Update) (grown int64) {
	zeroes := u.Sums == nil && u.Fill == Zero
	for b := u.Lo; b < u.Hi; {
		i := b / regionBlocks
		if missing := i + 1 - int64(len(t.regions)); missing > 0 && zeroes {
			break
		} else if missing > 0 {
			t.regions = append(t.regions, make([]region, missing)...)
		}
		r := &t.regions[i]
		if b%regionBlocks == 0 && u.Hi-b >= regionBlocks && u.Sums == nil && u.Fill <= None {
			grown -= leavesBytes(r.changed)
			t.cachedBytes.add(-r.cached.bytes())
			*r = region{ref: uniformRef(u.Fill)}
			b += regionBlocks
			continue
		}
		end := min(u.Hi, (b/leafBlocks+1)*leafBlocks)
		grown += r.set(u, b, end)
		b = end
	}
	return grown
}

// set applies the part [lo, hi) of u, which lies within one leaf, and returns the growth of memory.
func (r *region) set(u *Update, lo, hi int64) (grown int64) {
	j := int(lo / leafBlocks % regionLeaves)
	if u.Sums == nil {
		if s, ok := r.uniform(j); ok && s == u.Fill {
			return 0
		}
	}
	if r.changed == nil {
		r.changed = new([regionLeaves]*leaf)
		grown += leavesBytes(r.changed)
	}
	l := r.changed[j]
	grown -= l.bytes()
	if u.Sums == nil && hi-lo == leafBlocks {
		r.changed[j] = &leaf{rest: u.Fill}
		return grown + r.changed[j].bytes()
	}
	if l == nil {
		l = &leaf{rest: unchanged}
		r.changed[j] = l
	}
	for b := lo; b < hi; b++ {
		s := u.Fill
		if u.Sums != nil {
			s = u.Sums[b-u.Lo]
		}
		l.set(int(b%leafBlocks), s)
	}
	return grown + l.bytes()
}

// leavesBytes returns the memory of a region's leaves.
func leavesBytes(leaves *[regionLeaves]*leaf) int64 {
	if leaves == nil {
		return 0
	}
	n := int64(8 * regionLeaves)
	for _, l := range leaves {
		n += l.bytes()
	}
	return n
}

// stored returns leaf j as of the last fold, or nil if its page would have to be read from disk.
func (r *region) stored(j int) *leaf {
	if l := r.ref.leaf(); l != nil || r.cached == nil {
		return l
	}
	if l := r.cached.leaves[j]; l != nil {
		return l
	}
	return r.cached.refs[j].leaf()
}

// uniform returns the sum that all blocks of leaf j have, if that is known without a read.
func (r *region) uniform(j int) (Sum, bool) {
	l := r.stored(j)
	if r.changed != nil && r.changed[j] != nil {
		l = r.changed[j]
	}
	if l == nil || !l.uniform() {
		return 0, false
	}
	return l.rest, true
}

// Get fills dst with the sums of the blocks from first on. It may wait for the disk.
func (t *Table) Get(dst []Sum, first int64) { t.get(dst, first, true) }

// GetNow is Get for callers that must not block. It returns false if it would have to read.
func (t *Table) GetNow(dst []Sum, first int64) bool { return t.get(dst, first, false) }

func (t *Table) get(dst []Sum, first int64, wait bool) bool {
	if len(dst) == 1 {
		dst[0] = t.getOne(first)
		if dst[0] != unchanged {
			return true
		}
	}
	for len(dst) > 0 {
		part := dst[:min(int64(len(dst)), leafBlocks-first%leafBlocks)]
		if !t.fromMemory(part, first) {
			if !wait {
				return false
			}
			stored, _ := t.load(first / leafBlocks)
			stored.complete(part, int(first%leafBlocks))
		}
		dst = dst[len(part):]
		first += int64(len(part))
	}
	return true
}

// getOne is the fast path of fromMemory for a single block. It returns the placeholder unchanged if it does not find the
// sum in memory.
func (t *Table) getOne(block int64) Sum {
	i := block / regionBlocks
	j := int(block / leafBlocks % regionLeaves)
	at := int(block % leafBlocks)
	s := unchanged
	t.mu.RLock()
	if i < int64(len(t.regions)) {
		r := &t.regions[i]
		if r.changed != nil && r.changed[j] != nil {
			s = r.changed[j].get(at)
		}
		if s == unchanged {
			if l := r.stored(j); l != nil {
				s = l.get(at)
			}
		}
	}
	t.mu.RUnlock()
	return s
}

// fromMemory fills dst with the sums of the blocks from first on, without reading the disk. The blocks must lie within
// one leaf. It returns false if some sums are not in memory, and leaves the placeholder unchanged for those.
func (t *Table) fromMemory(dst []Sum, first int64) bool {
	if first >= blocksMax {
		fill(dst, None)
		return true
	}
	fill(dst, unchanged)
	i := first / regionBlocks
	j := int(first / leafBlocks % regionLeaves)
	at := int(first % leafBlocks)
	t.mu.RLock()
	defer t.mu.RUnlock()
	if i >= int64(len(t.regions)) {
		return zeroLeaf.complete(dst, at)
	}
	r := &t.regions[i]
	if r.changed != nil && r.changed[j] != nil && r.changed[j].complete(dst, at) {
		return true
	}
	l := r.stored(j)
	return l != nil && l.complete(dst, at)
}

// Run is a range of blocks [Lo, Hi) with one sum.
type Run struct {
	Lo, Hi int64
	Sum    Sum
}

// Runs yields the blocks [lo, hi) in ascending runs. Adjacent runs may have the same sum. Ranges that are all
// Zero or None take next to no time.
func (t *Table) Runs(lo, hi int64) iter.Seq[Run] {
	return func(yield func(Run) bool) {
		var page []Sum
		for b := lo; b < hi; {
			if r := t.uniformRun(b, hi); r.Hi > b {
				b = r.Hi
				if !yield(r) {
					return
				}
				continue
			}
			if page == nil {
				page = make([]Sum, min(hi-b, leafBlocks))
			}
			part := page[:min(hi-b, leafBlocks-b%leafBlocks)]
			for t.Get(part, b); len(part) > 0; {
				n := 1
				for n < len(part) && part[n] == part[0] {
					n++
				}
				if !yield(Run{b, b + int64(n), part[0]}) {
					return
				}
				part = part[n:]
				b += int64(n)
			}
		}
	}
}

// uniformRun returns the run of equal sums from lo on that can be found from whole regions and leaves, without looking
// at single blocks. The run may be empty.
func (t *Table) uniformRun(lo, hi int64) Run {
	if lo >= blocksMax {
		return Run{lo, hi, None}
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	i := lo / regionBlocks
	if i >= int64(len(t.regions)) {
		return Run{lo, min(hi, blocksMax), Zero}
	}
	r := &t.regions[i]
	end := min(hi, (i+1)*regionBlocks)
	if l := r.ref.leaf(); l != nil && r.changed == nil {
		for end < hi && i+1 < int64(len(t.regions)) && t.regions[i+1].ref == r.ref && t.regions[i+1].changed == nil {
			i++
			end = min(hi, (i+1)*regionBlocks)
		}
		return Run{lo, end, l.rest}
	}
	run := Run{Lo: lo, Hi: lo}
	for run.Hi < end {
		s, ok := r.uniform(int(run.Hi / leafBlocks % regionLeaves))
		if !ok || run.Hi > lo && s != run.Sum {
			break
		}
		run.Hi = min(end, (run.Hi/leafBlocks+1)*leafBlocks)
		run.Sum = s
	}
	return run
}

// CopyFrom sets the blocks [lo, hi) to their sums in from. A block with a patch becomes Bad. It may wait for the disk.
func (t *Table) CopyFrom(from *Table, lo, hi int64) {
	page := make([]Sum, leafBlocks)
	patched := from.Patched(lo, hi)
	for lo < hi {
		r := from.uniformRun(lo, hi)
		u := Update{Lo: lo, Hi: r.Hi, Fill: r.Sum}
		if r.Hi == lo {
			u.Hi = min(hi, (lo/leafBlocks+1)*leafBlocks)
			u.Sums = page[:u.Hi-lo]
			from.Get(u.Sums, lo)
		}
		t.Set(u)
		t.Bound()
		lo = u.Hi
	}
	for _, b := range patched {
		t.Set(Update{Lo: b, Hi: b + 1, Fill: Bad})
	}
}
