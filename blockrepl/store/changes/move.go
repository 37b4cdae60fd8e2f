package changes

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a copy that moves to another store. Does: copies the record's files while it stays in use, and then has
// the record use the copies. Goes to: the other Store.
//
// What is missing or unreadable is left out. The checksums show that as damage in the new files, as they did in the old.

// Move copies a record to another Store. Its user calls Step until little is left, and then Hold, Finish, Switch and
// Release. Only Release may run beside another call.
type Move struct {
	r      *Record
	to     *Store
	copied map[run]int64 // in bytes; a run never changes
	held   []run         // the record's runs at the last Hold
}

// MoveTo prepares the move of the record to a Store that has no files of it.
func (r *Record) MoveTo(to *Store) *Move { return &Move{r: r, to: to, copied: map[run]int64{}} }

// MoveClosed is MoveTo for a record that is not open.
func (s *Store) MoveClosed(id record.VolumeID, to *Store) *Move {
	return s.Open(Options{ID: func() record.VolumeID { return id }, Last: math.MaxUint64}).MoveTo(to)
}

// Step durably copies at most maxBytes, and returns the bytes that are left.
func (m *Move) Step(maxBytes int64) (copied, left int64, err error) {
	m.r.filesMu.Lock()
	runs := slices.Clone(m.r.runs)
	m.r.filesMu.Unlock()
	return m.copyRuns(runs, maxBytes)
}

func (m *Move) copyRuns(runs []run, maxBytes int64) (copied, left int64, err error) {
	for _, x := range runs {
		if n := min(x.pages*pageBytes-m.copied[x], maxBytes-copied); n > 0 {
			if err := m.copyFile(x.name(), m.copied[x], n); err != nil {
				return copied, left, err
			}
			m.copied[x] += n
			copied += n
		}
		left += x.pages*pageBytes - m.copied[x]
	}
	return copied, left, nil
}

// copyFile durably copies a range of a file. At offset 0 it begins the new file afresh.
func (m *Move) copyFile(name string, off, n int64) error {
	files, dir := m.to.files, m.to.dirOf(m.r.o.ID())
	open := files.Open
	if off == 0 {
		open = files.Create
	}
	if err := files.MkdirAll(dir); err != nil {
		return err
	}
	to, err := open(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	defer to.Close()
	from, err := m.r.store().files.Open(filepath.Join(m.r.dir(), name))
	if err == nil {
		defer from.Close()
		_, err = logfile.Copy(to, from, off, n)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, logfile.ErrRead) {
		err = to.Sync() // so that an earlier copy cannot return
	}
	return errors.Join(err, files.SyncDir(dir))
}

// Hold keeps the record's files from changing until Release. Note continues. It returns false while a run is built.
func (m *Move) Hold(context.Context) bool {
	m.r.filesMu.Lock()
	if len(m.r.building) > 0 {
		m.r.filesMu.Unlock()
		return false
	}
	m.held = slices.Clone(m.r.runs)
	return true
}

// Release ends a Hold.
func (m *Move) Release() { m.r.filesMu.Unlock() }

// Finish durably copies the rest. The result counts only if the Hold has lasted throughout.
func (m *Move) Finish() error {
	if _, _, err := m.copyRuns(m.held, math.MaxInt64); err != nil {
		return err
	}
	return m.copyFile(logName, 0, logBytesMax)
}

// Switch has the record use the new files. It follows Finish within one Hold.
func (m *Move) Switch() { m.r.home.Store(m.to) }
