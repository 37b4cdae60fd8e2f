package journal

import (
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// inventory wraps the file system, and tracks which files the journal's directory should have. It is needed because a
// file that another program deletes keeps working while it is open, so nothing else would notice the loss before the
// next start.
type inventory struct {
	vfs.FS

	mu    sync.Mutex
	names map[string]bool // the base names of the files that should exist
}

// Unwrap is part of vfs.FS.
func (v *inventory) Unwrap() vfs.FS { return v.FS }

func (v *inventory) note(path string, exists bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.names, v.PathBase(path))
	if exists {
		v.names[v.PathBase(path)] = true
	}
}

// take initializes the inventory with the files that are now in dir.
func (v *inventory) take(dir string) {
	names, _ := v.List(dir) // a new journal has no directory yet
	v.names = map[string]bool{}
	for _, name := range names {
		v.names[name] = true
	}
}

// Create is part of vfs.FS.
func (v *inventory) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := v.FS.Create(name, c)
	v.note(name, err == nil)
	return f, err
}

// ReuseForWrite is part of vfs.FS.
func (v *inventory) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	v.note(oldname, false)
	f, err := v.FS.ReuseForWrite(oldname, newname, c)
	v.note(newname, err == nil)
	return f, err
}

// Rename is part of vfs.FS.
func (v *inventory) Rename(oldname, newname string) error {
	v.note(oldname, false)
	err := v.FS.Rename(oldname, newname)
	v.note(newname, err == nil)
	return err
}

// Remove is part of vfs.FS.
func (v *inventory) Remove(name string) error {
	v.note(name, false)
	return v.FS.Remove(name)
}

// RemoveAll is part of vfs.FS.
func (v *inventory) RemoveAll(name string) error {
	v.note(name, false)
	return v.FS.RemoveAll(name)
}

// missing returns the sorted names of the files that the result of list lacks.
func (v *inventory) missing(list func() ([]string, error)) []string {
	v.mu.Lock()
	before := slices.Sorted(maps.Keys(v.names))
	v.mu.Unlock()
	there, err := list()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil // report nothing, because a failing disk makes the journal fail anyway
	}
	slices.Sort(there)
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.DeleteFunc(before, func(name string) bool {
		_, found := slices.BinarySearch(there, name)
		return found || !v.names[name] || !needed(name)
	})
}

// listByPath lists the journal's files as the next Open would find them.
func (j *Journal) listByPath() ([]string, error) {
	if j.anchor == nil {
		return j.gate.List(j.o.Dir)
	}
	return through(j.gate, func() ([]string, error) {
		if j.anchor.displaced() {
			return nil, fs.ErrNotExist
		}
		return j.anchor.FS.List(j.o.Dir)
	})
}

// needed reports whether the next Open depends on a file.
func needed(name string) bool {
	return isLog(name) && !strings.HasPrefix(name, oldPrefix) || strings.HasSuffix(name, ".sst") ||
		strings.HasPrefix(name, "MANIFEST-") || strings.HasPrefix(name, "marker.") || strings.HasPrefix(name, payloadPrefix)
}

// Missing returns the paths of the journal's files that another program has deleted or moved. If only WAL files are
// missing, Missing starts a flush of the memtable to a table, after which those files are no longer needed. It may wait
// for the disk.
func (j *Journal) Missing() (paths []string) {
	if j.users.enter() != nil {
		return nil
	}
	defer j.users.leave()
	names := j.inventory.missing(j.listByPath)
	onlyLogs := len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return !isLog(name) })
	if onlyLogs && !j.readOnly && j.Err() == nil && !j.space.short.Load() {
		_, _ = dbOf(j).AsyncFlush() // the flush makes the missing WAL files obsolete
	}
	for _, name := range names {
		paths = append(paths, j.fs.PathJoin(j.o.Dir, name))
	}
	return paths
}
