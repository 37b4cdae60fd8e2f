package journal

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// ballastName is a file in the journal's directory that only reserves disk space.
const ballastName = "BALLAST"

// ballast is a file that is deleted if another writer fills the disk despite the reserve. Pebble needs the freed space:
// it cannot survive a failed write to its log or manifest, and at startup it flushes its logs to tables. The janitor
// recreates the ballast once there is enough free space. A crash may leave all, part or none of it; each is valid.
type ballast struct {
	fs   vfs.FS // the raw file system, without the wrapper that deletes the ballast on ENOSPC
	dir  string
	want int64 // the size that the ballast should have, in bytes; 0 disables it
	log  *slog.Logger

	mu             sync.Mutex   // held during I/O, so that a writer that needs the space waits for it
	size           atomic.Int64 // the file's present size, or 0 if there is no file; changed under mu
	cannotAllocate atomic.Bool  // the file system cannot preallocate
}

func (b *ballast) path() string { return b.fs.PathJoin(b.dir, ballastName) }

// find notes the size of a ballast file that an earlier run has left.
func (b *ballast) find() {
	if i, err := b.fs.Stat(b.path()); err == nil {
		b.size.Store(i.Size())
	}
}

// bytes returns the ballast's size.
func (b *ballast) bytes() int64 { return b.size.Load() }

// needsCreating reports whether the ballast should be created or resized once there is enough free space.
func (b *ballast) needsCreating() bool {
	return b.want > 0 && b.bytes() != b.want && !b.cannotAllocate.Load()
}

// remove deletes the ballast file, if there is one, to free its space on a full disk.
func (b *ballast) remove() {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := b.size.Load()
	if n == 0 {
		return
	}
	if err := b.removeLocked(); err != nil {
		b.log.Error("the disk is full, and the ballast (a file that reserves space) cannot be removed", "file", b.path(), "err", err)
		return
	}
	b.log.Warn("the disk is full; the journal deletes its ballast (a file that reserves space) to continue, and makes the ballast again when there is space", "dir", b.dir, "bytes", n)
}

// shrink frees n bytes of the ballast. It returns false if that is all, or if the file cannot be truncated.
func (b *ballast) shrink(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	rest := b.size.Load() - n
	if rest <= 0 {
		return false
	}
	f, err := b.fs.OpenReadWrite(b.path(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return false
	}
	defer f.Close() // the file has no content
	if f.Fd() == vfs.InvalidFd || withFd(f, func(fd int) error { return unix.Ftruncate(fd, rest) }) != nil || f.Sync() != nil {
		return false
	}
	b.size.Store(rest)
	b.log.Warn("the disk is full; the journal frees a part of its ballast (a file that reserves space) to continue", "dir", b.dir, "left_bytes", rest)
	return true
}

// removeLocked deletes the ballast file. It also syncs the directory, because some file systems free the blocks only
// then.
func (b *ballast) removeLocked() error {
	if err := b.fs.Remove(b.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	b.size.Store(0)
	return syncDir(b.fs, b.dir)
}

// make creates the ballast, unless the file system cannot preallocate.
func (b *ballast) make() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.needsCreating() {
		return
	}
	err := b.removeLocked()
	if err == nil {
		err = b.allocate()
	}
	if err == nil {
		b.size.Store(b.want)
		return
	}
	b.cannotAllocate.Store(errors.Is(err, unix.EOPNOTSUPP))
	b.log.Warn("the journal has no ballast (a file that reserves space), so it may not start on a full disk", "dir", b.dir, "bytes", b.want, "err", errors.Join(err, b.removeLocked()))
}

func (b *ballast) allocate() error {
	f, err := b.fs.Create(b.path(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err = allocate(f, 0, b.want); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// allocate extends a file from one size to another, with allocated blocks.
func allocate(f vfs.File, from, to int64) error {
	if f.Fd() != vfs.InvalidFd {
		return withFd(f, func(fd int) error { return unix.Fallocate(fd, 0, from, to-from) })
	}
	_, err := f.WriteAt(make([]byte, to-from), from) // a file in memory has no descriptor, so write zeroes
	return err
}

// BallastBytes is the size of the ballast in the journal directory dir, 0 when there is none.
func BallastBytes(dir string) int64 {
	i, err := os.Stat(filepath.Join(dir, ballastName))
	if err != nil {
		return 0
	}
	return i.Size()
}
