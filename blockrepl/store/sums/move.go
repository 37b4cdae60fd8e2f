package sums

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"path/filepath"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: a copy that moves to another store
// does:       copies the table's files while it stays in use, and then has the table use the copies
// goes to:    the other Store
//
// Pages keep their places and the log keeps its stamps, so the table's state in memory fits both sets of files. A page
// that stays unreadable is left out, and so is as damaged in the new file as in the old one.

// Move copies a table to another Store. Its user calls Step until little is left, and then Hold, Finish, Switch and
// Release. Only Release may run beside another call.
type Move struct {
	t        *Table
	to       *Store
	base     string
	borrowed bool // the table was opened only for this move

	pages, log logfile.File
	regions    []ref       // the version of each region that pages has
	logged     logPosition // how far log has come
	held       logPosition // the end of the table's log at the last Hold
}

// logPosition is an offset in one of the logs that a table has over time.
type logPosition struct {
	file  logfile.File // nil if the table has no log
	folds int64
	off   int64
}

// MoveTo prepares the move of the table to a Store that has no files of it.
func (t *Table) MoveTo(to *Store) *Move {
	return &Move{t: t, to: to, base: filepath.Join(to.dir, filepath.Base(t.files.path("")))}
}

// MoveClosed is MoveTo for a table that is not open. If Open would discard the table, nothing is copied.
func (s *Store) MoveClosed(id record.VolumeID, to *Store) *Move {
	t := s.newTable(id, nil)
	if t.resume(0) != nil {
		t.regions = nil
	}
	m := t.MoveTo(to)
	m.borrowed = true
	return m
}

func (f *files) positionLocked() logPosition { return logPosition{f.log, f.folds.Load(), f.end.Off} }

// Step durably copies about maxBytes, and estimates the bytes that are left.
func (m *Move) Step(maxBytes int64) (copied, left int64, err error) {
	f := m.t.files
	f.logging.Lock()
	end := f.positionLocked()
	f.logging.Unlock()
	copied, left, err = m.copy(end, maxBytes)
	if errors.Is(err, logfile.ErrRead) { // a fold has replaced the log; otherwise Finish meets the error again
		return copied, 0, nil
	}
	return copied, left, err
}

func (m *Move) copy(end logPosition, maxBytes int64) (copied, left int64, err error) {
	if copied, left, err = m.copyPages(maxBytes); err != nil || end.file == nil {
		return copied, left, err
	}
	if m.log == nil || m.logged.folds != end.folds {
		if err := m.create(&m.log, logSuffix); err != nil {
			return copied, left, err
		}
		m.logged = logPosition{folds: end.folds}
	}
	n, err := logfile.Copy(m.log, end.file, m.logged.off, min(end.off-m.logged.off, maxBytes-copied))
	m.logged.off += n
	return copied + n, left + end.off - m.logged.off, err
}

// create durably replaces one of the new files by an empty one.
func (m *Move) create(file *logfile.File, suffix string) error {
	closeFiles(*file)
	*file = nil
	if err := m.to.files.MkdirAll(m.to.dir); err != nil {
		return err
	}
	made, err := m.to.files.Create(m.base + suffix)
	if err != nil {
		return err
	}
	*file = made
	return m.to.files.SyncDir(m.to.dir)
}

// copyPages copies the regions that a fold has changed since they were last copied.
func (m *Move) copyPages(maxBytes int64) (copied, left int64, err error) {
	for i, at := range m.t.root() {
		if i == len(m.regions) {
			m.regions = append(m.regions, ref{})
		}
		switch {
		case at == m.regions[i] || at.leaf() != nil:
		case copied >= maxBytes:
			left += regionLeaves * pageBytes
		default:
			n, err := m.copyRegion(int64(i), at)
			if err != nil {
				return copied, left, err
			}
			m.regions[i] = at
			copied += n
		}
	}
	if copied > 0 {
		err = m.pages.Sync()
	}
	return copied, left, err
}

func (t *Table) root() (refs []ref) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for i := range t.regions {
		refs = append(refs, t.regions[i].ref)
	}
	return refs
}

func (m *Move) copyRegion(i int64, at ref) (copied int64, err error) {
	if m.pages == nil {
		err = m.create(&m.pages, pagesSuffix)
	}
	copyPage := func(page []byte, at ref, j int) bool {
		if err != nil || at.leaf() != nil || m.t.files.awaitPage(page, at, i, j) != nil {
			return false
		}
		_, err = m.pages.WriteAt(page, at.offset(i, j))
		copied += pageBytes
		return true
	}
	var refs, sums [pageBytes]byte
	if copyPage(refs[:], at, regionPage) {
		for j := range regionLeaves {
			copyPage(sums[:], decodeRef(refs[j*refBytes:]), j)
		}
	}
	return copied, err
}

// Hold keeps the table's files from changing until Release. Lookups and Set continue. It returns false during a fold,
// and once the image has failed and closed the table.
func (m *Move) Hold(context.Context) bool {
	f := m.t.files
	m.t.patches.mu.Lock()
	if !f.folding.TryLock() {
		m.t.patches.mu.Unlock()
		return false
	}
	f.logging.Lock()
	if f.closed {
		m.Release()
		return false
	}
	m.t.appendLocked()
	m.held = f.positionLocked()
	return true
}

// Release ends a Hold.
func (m *Move) Release() {
	m.t.files.logging.Unlock()
	m.t.files.folding.Unlock()
	m.t.patches.mu.Unlock()
}

// Finish durably copies the rest. The result counts only if the Hold has lasted throughout.
func (m *Move) Finish() error {
	_, left, err := m.copy(m.held, math.MaxInt64)
	if err != nil && !errors.Is(err, logfile.ErrRead) {
		return err
	}
	if m.log != nil && (m.held.file == nil || left > 0) { // a part of the log would give outdated sums
		closeFiles(m.log)
		m.log = nil
		if err := errors.Join(m.to.files.Remove(m.base+logSuffix), m.to.files.SyncDir(m.to.dir)); err != nil {
			return err
		}
	}
	f := m.t.files
	patches, err := f.store().files.Open(f.path(patchesSuffix))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	var copied logfile.File
	if err = m.create(&copied, patchesSuffix); err == nil {
		_, err = logfile.Copy(copied, patches, 0, PatchesMax*slotBytes)
	}
	closeFiles(patches, copied)
	return err
}

// Switch has the table use the new files. It follows Finish within one Hold.
func (m *Move) Switch() {
	if m.borrowed {
		return
	}
	t, f := m.t, m.t.files
	f.store().forget(t)
	f.opening.Lock()
	f.home.Store(m.to)
	f.base.Store(&m.base)
	f.pages, m.pages = m.pages, f.pages
	f.opening.Unlock()
	f.log, m.log = m.log, f.log
	f.failed.Store(f.log == nil) // the next fold then writes a log
	t.mu.Lock()
	t.changedBytes.moveTo(&m.to.changedBytes)
	t.cachedBytes.moveTo(&m.to.cachedBytes)
	t.mu.Unlock()
	m.to.remember(t)
}

// Close closes the files that the table does not use. Store.Remove deletes them.
func (m *Move) Close() {
	closeFiles(m.pages, m.log)
	if m.borrowed {
		m.t.Close()
	}
}

func (a *account) moveTo(total *atomic.Int64) {
	a.total.Add(-a.own.Load())
	a.total = total
	a.total.Add(a.own.Load())
}

func closeFiles(list ...logfile.File) {
	for _, file := range list {
		if file != nil {
			_ = file.Close() // all that matters was synced
		}
	}
}
