package journal

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// anchor is the operating system's file system, with the journal's files reached through a descriptor of their
// directory. After a lazy unmount the directory's path leads to another disk, which the journal must not touch.
type anchor struct {
	vfs.FS
	dir  string
	root *os.File // the directory; nil before attach, and on a system without /proc
	pins pins
}

// fdPath returns a path that leads to an open file, even if that was moved, deleted or unmounted.
func fdPath(fd uintptr) string { return "/proc/self/fd/" + strconv.Itoa(int(fd)) }

// attach opens the directory. If pin is set, the journal's files outlive their deletion by another program.
func (a *anchor) attach(pin bool) error {
	root, err := os.Open(a.dir)
	if err != nil {
		return err
	}
	if _, err := os.Stat(fdPath(root.Fd())); err != nil {
		return root.Close()
	}
	a.root = root
	if !pin {
		return nil
	}
	a.pins.enable()
	names, err := root.Readdirnames(-1)
	for _, name := range names {
		name = filepath.Join(a.dir, name)
		a.pins.add(name, a.path(name))
	}
	return err
}

func (a *anchor) close() {
	a.pins.close()
	if a.root != nil {
		_ = a.root.Close() // it was only read
	}
}

// displaced reports whether the directory's path now leads to another directory.
func (a *anchor) displaced() bool {
	if a.root == nil {
		return false
	}
	own, errOwn := a.root.Stat()
	there, errThere := os.Stat(a.dir)
	return errOwn == nil && errThere == nil && !os.SameFile(own, there)
}

// path returns the path through the descriptor for the directory or a file in it, and any other name unchanged.
func (a *anchor) path(name string) string {
	switch {
	case a.root == nil:
	case filepath.Clean(name) == a.dir:
		return fdPath(a.root.Fd())
	case filepath.Dir(name) == a.dir:
		return fdPath(a.root.Fd()) + "/" + filepath.Base(name)
	}
	return name
}

// named puts the name that the operator knows into an error, in place of the path through a descriptor.
func named(name string, err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: e.Op, Path: name, Err: e.Err}
	}
	return err
}

// reach calls use with the path of an existing file, or with that of its pin if the file was deleted.
func reach[T any](a *anchor, name string, use func(path string) (T, error)) (T, error) {
	result, err := use(a.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		a.pins.use(name, func(path string) { result, err = use(path) })
	}
	return result, named(name, err)
}

// Unwrap is part of vfs.FS.
func (a *anchor) Unwrap() vfs.FS { return a.FS }

// Create is part of vfs.FS. In a deleted directory, a journal with pins gets a nameless file. Making the directory
// again would leave a part of a journal, which the next start might take for a whole one.
func (a *anchor) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	a.pins.remove(name)
	f, err := a.FS.Create(a.path(name), c)
	if err == nil {
		a.pins.add(name, fdPath(f.Fd()))
	} else if errors.Is(err, fs.ErrNotExist) && a.pins.addNameless(name, a.path(a.dir)) {
		a.pins.use(name, func(path string) { f, err = a.FS.OpenReadWrite(path, c) })
	}
	return f, named(name, err)
}

// OpenReadWrite is part of vfs.FS.
func (a *anchor) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := reach(a, name, func(path string) (vfs.File, error) {
		if _, err := os.Stat(path); err != nil { // an empty new file would hide the pinned one
			return nil, err
		}
		return a.FS.OpenReadWrite(path, c, opts...)
	})
	if errors.Is(err, fs.ErrNotExist) {
		return a.Create(name, c)
	}
	return f, err
}

// ReuseForWrite is part of vfs.FS. If the old file was deleted, it creates a new one.
func (a *anchor) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := a.FS.ReuseForWrite(a.path(oldname), a.path(newname), c)
	if errors.Is(err, fs.ErrNotExist) {
		return a.Create(newname, c)
	}
	return f, named(newname, err)
}

// Rename is part of vfs.FS. It drops the file's pin, because only files without needed records are renamed.
func (a *anchor) Rename(oldname, newname string) error {
	a.pins.remove(oldname)
	return a.FS.Rename(a.path(oldname), a.path(newname))
}

// Remove is part of vfs.FS.
func (a *anchor) Remove(name string) error {
	a.pins.remove(name)
	return named(name, a.FS.Remove(a.path(name)))
}

// RemoveAll is part of vfs.FS.
func (a *anchor) RemoveAll(name string) error {
	a.pins.remove(name)
	return named(name, a.FS.RemoveAll(a.path(name)))
}

// Lock is part of vfs.FS. It excludes pebble's own lock, which it replaces because pebble opens and closes all lock
// files of a process under one mutex.
func (a *anchor) Lock(name string) (io.Closer, error) {
	f, err := os.Create(a.path(name))
	if err != nil {
		return nil, named(name, err)
	}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return fileLock{f}, nil
}

type fileLock struct{ file *os.File }

// Close unlocks explicitly, because a child process shares the descriptor until it has started its program.
func (l fileLock) Close() error {
	return errors.Join(unix.FcntlFlock(l.file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK}), l.file.Close())
}

// Open is part of vfs.FS.
func (a *anchor) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return reach(a, name, func(path string) (vfs.File, error) { return a.FS.Open(path, opts...) })
}

// OpenDir is part of vfs.FS.
func (a *anchor) OpenDir(name string) (vfs.File, error) {
	return reach(a, name, a.FS.OpenDir)
}

// Link is part of vfs.FS.
func (a *anchor) Link(oldname, newname string) error {
	return a.FS.Link(a.path(oldname), a.path(newname))
}

// MkdirAll is part of vfs.FS.
func (a *anchor) MkdirAll(name string, perm os.FileMode) error {
	return a.FS.MkdirAll(a.path(name), perm)
}

// List is part of vfs.FS.
func (a *anchor) List(name string) ([]string, error) {
	return reach(a, name, a.FS.List)
}

// Stat is part of vfs.FS.
func (a *anchor) Stat(name string) (vfs.FileInfo, error) {
	return reach(a, name, a.FS.Stat)
}

// GetDiskUsage is part of vfs.FS.
func (a *anchor) GetDiskUsage(name string) (vfs.DiskUsage, error) {
	return reach(a, name, a.FS.GetDiskUsage)
}
