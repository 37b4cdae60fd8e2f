package sums

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
)

// comes from: a log of checksum changes that is long, or a Store whose changes take too much memory
// does:       folds the log: writes the changed pages in ascending order, then begins a new log with the new root
// goes to:    the next Open
//
// Readers and writers continue meanwhile. A page may thus hold changes from after the fold's start. The new log
// repeats those changes, which is harmless, because an update does not depend on the sum that it replaces.

// Tidy writes the logged changes into the table's pages (a fold) if the log is long or a failed log is due for a retry.
// If the Store's changes take too much memory, it also folds the table with the most. Call it after a checkpoint's
// Sync, without locks that readers need, because it may take seconds.
func (t *Table) Tidy() {
	t.tidyPatches()
	f := t.files
	if t.logIsLong() || f.failed.Load() && f.retryIn.Add(-1) <= 0 {
		t.foldIfSpace()
	}
	if most := f.store().overfull(1); most != nil {
		most.foldIfSpace()
	}
}

// Bound keeps memory and the log within their bounds between checkpoints: it appends pending changes to the log, and
// forces a fold at twice the usual limits. It usually does nothing. Call it after Set, without locks that readers need.
func (t *Table) Bound() {
	f := t.files
	t.mu.RLock()
	pending := len(t.pending)
	t.mu.RUnlock()
	locked := pending > pendingMax
	if locked {
		f.logging.Lock()
	}
	if locked || pending > pendingLeast && f.logging.TryLock() {
		t.appendLocked()
		f.logging.Unlock()
	}
	if f.logBytes.Load() > 2*logMost {
		t.mustFold()
	}
	if most := f.store().overfull(2); most != nil {
		most.mustFold()
	}
}

// logIsLong reports whether the log should be folded: it is longer than logMost, or longer than both logLeast and the
// bytes that a fold would write.
func (t *Table) logIsLong() bool {
	n := t.files.logBytes.Load()
	shrink := t.files.store().shrink
	return n > logMost/shrink || n > logLeast/shrink && n > t.foldBytes()/shrink
}

// foldBytes returns the most bytes that a fold would write: a page for each changed leaf and region.
func (t *Table) foldBytes() (n int64) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for i := range t.regions {
		if changed := t.regions[i].changed; changed != nil {
			n += pageBytes
			for _, l := range changed {
				if l != nil {
					n += pageBytes
				}
			}
		}
	}
	return n
}

// foldIfSpace folds unless that could take more than half of the free space, which the journal may need. It
// reports whether the changes are in the table's file.
func (t *Table) foldIfSpace() bool {
	s := t.files.store()
	if free, err := s.files.Free(s.dir); err == nil && t.foldBytes() > free/2 {
		return false
	}
	t.fold()
	return !t.files.failed.Load()
}

// mustFold folds the table. If the disk is full or fails, it frees the memory anyway, by setting the checksums of all
// changed regions to None.
func (t *Table) mustFold() {
	if !t.foldIfSpace() {
		t.files.warn("some checksums are lost; the next scrub makes them anew", fmt.Errorf("%s is full or cannot be written", t.files.store().dir))
		t.forgetChanged()
		t.files.losses.Add(1)
		t.fold()
	}
}

// fold writes the changed checksums to the table's pages, and starts a new log. It does nothing if another fold of the
// table ends while it waits for the lock.
func (t *Table) fold() {
	f := t.files
	folds := f.folds.Load()
	f.folding.Lock()
	defer f.folding.Unlock()
	if f.closed || f.folds.Load() != folds {
		return
	}
	t.mu.Lock()
	t.since = []byte{}
	regions := int64(len(t.regions))
	t.mu.Unlock()
	t.Sync() // otherwise a region that was filled as a whole could overwrite a slot to which the durable log still refers
	err := t.writePages(regions)
	f.logging.Lock()
	defer f.logging.Unlock()
	defer f.folds.Add(1) // under logging, because a Move tells the logs apart by this count
	if err == nil {
		err = t.newLogLocked()
	}
	if err != nil {
		t.mu.Lock()
		t.since = nil
		t.mu.Unlock()
		f.failLocked(err)
	}
}

// writePages makes the changes of the first n regions durable in the table's file.
func (t *Table) writePages(n int64) error {
	f := t.files
	w := pageWriter{files: f}
	for i := range n {
		if err := t.foldRegion(i, &w); err != nil {
			return fmt.Errorf("write %s: %w", f.path(pagesSuffix), err)
		}
		f.store().evict()
		if f.unsynced >= foldSyncBytes || i == n-1 && f.unsynced > 0 {
			file, err := f.pagesFile(true)
			if err == nil {
				err = file.Sync()
			}
			if err != nil {
				// After a failed fsync the kernel may drop the written pages. Such a page then fails its CRC, and its
				// sums are read as None.
				return fmt.Errorf("sync %s: %w", f.path(pagesSuffix), err)
			}
			f.unsynced = 0
		}
	}
	return nil
}

// foldRegion writes the changed leaves of region i, and then its own page.
func (t *Table) foldRegion(i int64, w *pageWriter) error {
	t.mu.RLock()
	old := t.regions[i]
	t.mu.RUnlock()
	if old.changed == nil {
		return nil
	}
	next := new(cachedRegion)
	switch {
	case old.ref.leaf() != nil:
		for j := range next.refs {
			next.refs[j] = old.ref
		}
	case old.cached != nil:
		next.refs = old.cached.refs
	default:
		refs, final := t.loadRegion(i, old.ref)
		if !final {
			for j := range regionLeaves {
				t.postpone(i, j, old.changed)
			}
			return nil
		}
		next.refs = refs
	}
	var all [leafBlocks]Sum
	var page [pageBytes]byte
	for j := range regionLeaves {
		if !t.takeLeaf(&all, i, j, old.changed) {
			continue
		}
		l := leafOf(&all)
		next.leaves[j] = l
		if l.uniform() {
			next.refs[j] = uniformRef(l.rest)
			continue
		}
		for at, s := range &all {
			binary.LittleEndian.PutUint32(page[4*at:], uint32(s))
		}
		next.refs[j] = next.refs[j].next(page[:])
		w.add(page[:], next.refs[j].offset(i, j))
	}
	at := next.refs[0]
	if at.leaf() == nil || slices.ContainsFunc(next.refs[:], func(r ref) bool { return r != at }) {
		for j, r := range next.refs {
			appendRef(page[:j*refBytes], r)
		}
		at = old.ref.next(page[:])
		w.add(page[:], at.offset(i, regionPage))
	}
	w.flush()
	if w.err == nil {
		t.install(i, old.changed, at, next)
	}
	return w.err
}

// takeLeaf reports whether leaf j of region i has changed, and can be written. If so, it fills all with the leaf's
// current sums, and marks the leaf as folded.
func (t *Table) takeLeaf(all *[leafBlocks]Sum, i int64, j int, changed *[regionLeaves]*leaf) bool {
	t.mu.Lock()
	l := changed[j]
	done := false
	if l != nil {
		fill(all[:], unchanged)
		done = l.complete(all[:], 0)
		l.folded = true
	}
	t.mu.Unlock()
	if l == nil || done {
		return done
	}
	stored, final := t.load(i*regionLeaves + int64(j))
	stored.complete(all[:], 0)
	if !final {
		t.postpone(i, j, changed)
	}
	return final
}

// postpone leaves the changes of leaf j of region i to a later fold, because the leaf's other sums cannot be read at
// present. The new log repeats those changes.
func (t *Table) postpone(i int64, j int, changed *[regionLeaves]*leaf) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if changed[j] == nil || t.regions[i].changed != changed {
		return
	}
	var all [leafBlocks]Sum
	fill(all[:], unchanged)
	changed[j].complete(all[:], 0)
	first := (i*regionLeaves + int64(j)) * leafBlocks
	for lo, hi := 0, 0; lo < leafBlocks; lo = hi + 1 {
		for hi = lo; hi < leafBlocks && all[hi] != unchanged; {
			hi++
		}
		if hi > lo {
			t.since = appendUpdate(t.since, &Update{Lo: first + int64(lo), Hi: first + int64(hi), Sums: all[lo:hi]})
		}
	}
}

// install makes region i use the pages that were written, and drops the changes that they hold.
func (t *Table) install(i int64, changed *[regionLeaves]*leaf, at ref, next *cachedRegion) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &t.regions[i]
	if r.changed != changed { // an update has replaced the whole region meanwhile
		return
	}
	before := leavesBytes(changed)
	left := false
	for j, l := range changed {
		if next.leaves[j] == nil && r.cached != nil {
			next.leaves[j] = r.cached.leaves[j]
		} else if next.leaves[j] != nil && l.folded {
			changed[j] = nil
		}
		left = left || changed[j] != nil
	}
	if !left {
		r.changed = nil
	}
	if at.leaf() != nil {
		next = nil
	}
	t.changedBytes.add(leavesBytes(r.changed) - before)
	t.cachedBytes.add(next.bytes() - r.cached.bytes())
	r.ref = at
	r.cached = next
}

// pageWriter writes adjacent pages with one call. It keeps the first error.
type pageWriter struct {
	files *files
	run   []byte
	off   int64 // of run
	err   error
}

func (w *pageWriter) add(page []byte, off int64) {
	if off != w.off+int64(len(w.run)) {
		w.flush()
		w.off = off
	}
	w.run = append(w.run, page...)
}

func (w *pageWriter) flush() {
	if len(w.run) > 0 && w.err == nil {
		var file logfile.File
		file, w.err = w.files.pagesFile(true)
		if w.err == nil {
			_, w.err = file.WriteAt(w.run, w.off)
			w.files.unsynced += int64(len(w.run))
		}
	}
	w.run = w.run[:0]
}

// newLogLocked replaces the log by a new one that holds the root (the refs of all regions) and the changes since the
// fold began.
func (t *Table) newLogLocked() error {
	f := t.files
	t.mu.Lock()
	root := make([]byte, 0, len(t.regions)*refBytes)
	for i := range t.regions {
		root = appendRef(root, t.regions[i].ref)
	}
	since := t.since
	t.since = nil
	t.pending = nil
	t.mu.Unlock()
	end := logEnd{logfile.Start(nil, logHeader), f.end.stamp}
	b := end.appendFrame([]byte(logHeader), root)
	if len(since) > 0 {
		b = end.appendFrame(b, since)
	}
	var file logfile.File
	err := f.store().files.MkdirAll(f.store().dir)
	if err == nil {
		file, err = atomicfile.WriteOpen(f.store().files, f.path(logSuffix), b)
	}
	if err != nil {
		return fmt.Errorf("replace %s: %w", f.path(logSuffix), err)
	}
	if f.log != nil {
		_ = f.log.Close() // the new log has replaced it
	}
	f.log = file
	f.end = end
	f.synced.Store(uint64(end.stamp))
	f.logBytes.Store(int64(len(since)))
	f.failed.Store(false)
	return nil
}
