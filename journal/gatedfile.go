package journal

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// gatedFile is a file whose calls pass a gate.
type gatedFile struct {
	gate *gate
	file vfs.File
	name string
}

// direction says whether a transfer reads or writes a file.
type direction int

const (
	fromDisk direction = iota
	toDisk
)

// transfer reads or writes p at off. A detached call gets a buffer of its own, because it may outlive its caller: it
// would then overwrite reused memory, or write that memory to the disk.
func (f *gatedFile) transfer(d direction, p []byte, off int64, call func([]byte, int64) (int, error)) (done int, err error) {
	defer func() { err = named(f.name, err) }()
	if !f.gate.detach {
		return through(f.gate, func() (int, error) { return call(p, off) })
	}
	for done < len(p) {
		buf := record.Alloc(min(len(p)-done, transferBytes))
		if d == toDisk {
			copy(buf, p[done:])
		}
		at := off + int64(done)
		n, err := through(f.gate, func() (int, error) { return call(buf, at) })
		if errors.Is(err, ErrClosed) {
			return done, err // the call may still use buf
		}
		if d == fromDisk {
			copy(p[done:], buf[:n])
		}
		done += n
		record.Free(buf)
		if err != nil || n < len(buf) {
			return done, err
		}
	}
	return done, nil
}

// withFd makes a system call on a file's descriptor, through the file's gate if it has one.
func withFd(f vfs.File, call func(fd int) error) error {
	fd := int(f.Fd())
	if gated, ok := f.(*gatedFile); ok {
		return gated.gate.do(func() error { return call(fd) })
	}
	return call(fd)
}

// Close is part of vfs.File. Once the gate is shut, it leaves the file to drain.
func (f *gatedFile) Close() error {
	err := f.gate.do(func() error {
		f.gate.mu.Lock()
		delete(f.gate.files, f)
		f.gate.mu.Unlock()
		return f.file.Close()
	})
	if errors.Is(err, ErrClosed) {
		return nil
	}
	return err
}

// Read is part of vfs.File.
func (f *gatedFile) Read(p []byte) (int, error) {
	return f.transfer(fromDisk, p, 0, func(b []byte, _ int64) (int, error) { return f.file.Read(b) })
}

// ReadAt is part of vfs.File.
func (f *gatedFile) ReadAt(p []byte, off int64) (int, error) {
	return f.transfer(fromDisk, p, off, f.file.ReadAt)
}

// Write is part of vfs.File.
func (f *gatedFile) Write(p []byte) (int, error) {
	return f.transfer(toDisk, p, 0, func(b []byte, _ int64) (int, error) { return f.file.Write(b) })
}

// WriteAt is part of vfs.File. It hands p to the kernel without a copy. A call that outlives its caller may then write
// reused memory, which is harmless: the database names a payload or a packed record only after WriteAt has succeeded.
func (f *gatedFile) WriteAt(p []byte, off int64) (int, error) {
	if f.Fd() == vfs.InvalidFd {
		return f.transfer(toDisk, p, off, f.file.WriteAt)
	}
	n, err := through(f.gate, func() (int, error) { return f.file.WriteAt(p, off) })
	return n, named(f.name, err)
}

// Preallocate is part of vfs.File.
func (f *gatedFile) Preallocate(off, n int64) error {
	return f.gate.do(func() error { return f.file.Preallocate(off, n) })
}

// Prefetch is part of vfs.File.
func (f *gatedFile) Prefetch(off, n int64) error {
	return f.gate.do(func() error { return f.file.Prefetch(off, n) })
}

// Sync is part of vfs.File.
func (f *gatedFile) Sync() error {
	return named(f.name, f.gate.do(f.file.Sync))
}

// SyncData is part of vfs.File.
func (f *gatedFile) SyncData() error {
	return named(f.name, f.gate.do(f.file.SyncData))
}

// SyncTo is part of vfs.File.
func (f *gatedFile) SyncTo(n int64) (bool, error) {
	return through(f.gate, func() (bool, error) { return f.file.SyncTo(n) })
}

// Stat is part of vfs.File.
func (f *gatedFile) Stat() (vfs.FileInfo, error) {
	return through(f.gate, f.file.Stat)
}

// Fd is part of vfs.File.
func (f *gatedFile) Fd() uintptr {
	return f.file.Fd()
}
