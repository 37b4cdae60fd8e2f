package journal

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// failStop sits between pebble and the file system. After the first failed mutation, nothing more reaches the disk: the
// files stay as if the process had been killed at that moment, while pebble sees its calls succeed on files in memory.
//
// Pebble must not see the error. It crashes on many errors (failing to close or create a WAL is an unrecoverable throw)
// and continues after others, and a crash would take down all volumes and lose the reason. This way the journal sees
// the failure first, rejects later writes, fails every Wait, and can still close cleanly.
//
// One error is passed on to pebble: ENOSPC while it writes a table. Pebble keeps the data and retries, while the space
// check blocks clients' writes. During Open even that error fails the journal, because Open would otherwise hang
// silently.
type failStop struct {
	vfs.FS
	failed func(error) // called once, before the failing call returns
	opened atomic.Bool
	dead   atomic.Bool
	memory *vfs.MemFS // holds the files created after the failure
}

func newFailStop(fs vfs.FS, failed func(error)) *failStop {
	return &failStop{FS: fs, failed: failed, memory: vfs.NewMem()}
}

// Unwrap is part of vfs.FS.
func (f *failStop) Unwrap() vfs.FS { return f.FS }

// check takes the result of a change to a file, and returns the error that pebble may see. Only ENOSPC for a table is
// returned; any other error fails the journal and is hidden from pebble.
func (f *failStop) check(op, name string, err error) error {
	if err == nil {
		return nil
	}
	if strings.HasSuffix(name, ".sst") && errors.Is(err, syscall.ENOSPC) && f.opened.Load() {
		time.Sleep(fullRetry) // pause here, because pebble retries at once
		return err
	}
	f.fail(fmt.Errorf("%s %s: %w", op, name, err))
	return nil
}

func (f *failStop) fail(err error) {
	f.failed(err)
	f.dead.Store(true)
}

// create calls make to create a file on disk. Once the journal has failed, it creates the file in memory instead.
func (f *failStop) create(op, name string, make func() (vfs.File, error)) (vfs.File, error) {
	if !f.dead.Load() {
		file, err := make()
		if err == nil {
			return &failStopFile{File: file, fs: f, name: name}, nil
		}
		if err := f.check(op, name, err); err != nil {
			return nil, err
		}
	}
	if err := f.memory.MkdirAll(f.memory.PathDir(name), 0o700); err != nil {
		return nil, err
	}
	file, err := f.memory.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	return inMemory{file}, nil
}

// change calls fn, which modifies a directory or syncs a file. Once the journal has failed, it skips fn and reports
// success.
func (f *failStop) change(op, name string, fn func() error) error {
	if f.dead.Load() {
		return nil
	}
	return f.check(op, name, fn())
}

// Create is part of vfs.FS.
//
// Pebble's markers are empty files whose names select the current manifest or format. Pebble creates the
// manifest, then its marker, removes the old marker, and syncs the directory once. If the file system reorders
// directory changes, a power cut in between leaves a marker for a missing manifest, or no marker at all, which
// means a new and empty database. Create therefore syncs the directory before and after it creates a marker.
func (f *failStop) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.create("create", name, func() (vfs.File, error) {
		if !strings.HasPrefix(f.FS.PathBase(name), "marker.") {
			file, err := f.FS.Create(name, c)
			if err == nil && strings.HasSuffix(name, ".sst") {
				file = &tableFile{File: file}
			}
			return file, err
		}
		if err := syncDir(f.FS, f.PathDir(name)); err != nil {
			return nil, err
		}
		file, err := f.FS.Create(name, c)
		if err != nil {
			return nil, err
		}
		if err := syncDir(f.FS, f.PathDir(name)); err != nil {
			return nil, errors.Join(err, file.Close())
		}
		return file, nil
	})
}

// ReuseForWrite is part of vfs.FS.
func (f *failStop) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.create("reuse", newname, func() (vfs.File, error) { return f.FS.ReuseForWrite(oldname, newname, c) })
}

// OpenReadWrite is part of vfs.FS.
func (f *failStop) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.create("open", name, func() (vfs.File, error) { return f.FS.OpenReadWrite(name, c, opts...) })
}

// OpenDir is part of vfs.FS.
func (f *failStop) OpenDir(name string) (vfs.File, error) {
	d, err := f.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &failStopFile{File: d, fs: f, name: name}, nil
}

// Open is part of vfs.FS.
func (f *failStop) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if f.dead.Load() {
		if file, err := f.memory.Open(name); err == nil {
			return inMemory{file}, nil
		}
	}
	return f.FS.Open(name, opts...)
}

// Stat is part of vfs.FS.
func (f *failStop) Stat(name string) (vfs.FileInfo, error) {
	if f.dead.Load() {
		if i, err := f.memory.Stat(name); err == nil {
			return i, nil
		}
	}
	return f.FS.Stat(name)
}

// Remove is part of vfs.FS.
func (f *failStop) Remove(name string) error {
	if f.dead.Load() {
		return nil
	}
	// An error here does not fail the journal, because a file that cannot be removed only wastes space.
	return f.FS.Remove(name)
}

// RemoveAll is part of vfs.FS.
func (f *failStop) RemoveAll(name string) error {
	return f.change("remove", name, func() error { return f.FS.RemoveAll(name) })
}

// Link is part of vfs.FS.
func (f *failStop) Link(oldname, newname string) error {
	return f.change("link", newname, func() error { return f.FS.Link(oldname, newname) })
}

// Rename is part of vfs.FS.
func (f *failStop) Rename(oldname, newname string) error {
	return f.change("rename", newname, func() error { return f.FS.Rename(oldname, newname) })
}

// MkdirAll is part of vfs.FS.
func (f *failStop) MkdirAll(dir string, perm os.FileMode) error {
	return f.change("make directory", dir, func() error { return f.FS.MkdirAll(dir, perm) })
}

// failStopFile is a file or directory on disk.
type failStopFile struct {
	vfs.File
	fs   *failStop
	name string
}

// Write is part of vfs.File.
func (f *failStopFile) Write(p []byte) (int, error) {
	return f.put(len(p), func() (int, error) { return f.File.Write(p) })
}

// WriteAt is part of vfs.File.
func (f *failStopFile) WriteAt(p []byte, off int64) (int, error) {
	return f.put(len(p), func() (int, error) { return f.File.WriteAt(p, off) })
}

func (f *failStopFile) put(want int, fn func() (int, error)) (int, error) {
	if f.fs.dead.Load() {
		return want, nil
	}
	n, err := fn()
	if err == nil && n < want {
		err = io.ErrShortWrite
	}
	if err := f.fs.check("write", f.name, err); err != nil {
		return n, err
	}
	return want, nil
}

// Sync is part of vfs.File.
func (f *failStopFile) Sync() error { return f.fs.change("sync", f.name, f.File.Sync) }

// SyncData is part of vfs.File.
func (f *failStopFile) SyncData() error { return f.fs.change("sync", f.name, f.File.SyncData) }

// SyncTo is part of vfs.File. An error fails the journal, as an error of Sync does, because the kernel reports a lost
// write only once.
func (f *failStopFile) SyncTo(n int64) (full bool, err error) {
	if f.fs.dead.Load() {
		return true, nil
	}
	full, err = f.File.SyncTo(n)
	return full, f.fs.check("sync", f.name, err)
}

// Close is part of vfs.File.
func (f *failStopFile) Close() error {
	err := f.File.Close()
	if f.fs.dead.Load() {
		return nil
	}
	return f.fs.check("close", f.name, err)
}

// inMemory is a file that was created in memory after the journal had failed. It has no file descriptor.
type inMemory struct{ vfs.File }

// Fd is part of vfs.File.
func (inMemory) Fd() uintptr { return vfs.InvalidFd }
