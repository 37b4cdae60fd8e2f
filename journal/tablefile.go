package journal

import (
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tableWrite is the size of the buffer for writes to a pebble table, in bytes.
const tableWrite = 256 << 10

// tableFile buffers pebble's writes to a table, because a system call per small block would cost more CPU
// than the blocks themselves. Pebble syncs every valid table before closing it, so Close discards the buffer;
// that way nothing reaches the disk after a failure (failStop).
type tableFile struct {
	vfs.File
	buf []byte
}

// Write is part of vfs.File. After an error it has consumed nothing of p, and may be retried.
func (f *tableFile) Write(p []byte) (int, error) {
	if len(f.buf)+len(p) > tableWrite {
		if err := f.flush(); err != nil {
			return 0, err
		}
	}
	if len(p) > tableWrite {
		return f.File.Write(p)
	}
	if f.buf == nil {
		f.buf = make([]byte, 0, tableWrite)
	}
	f.buf = append(f.buf, p...)
	return len(p), nil
}

// flush writes the buffer and keeps whatever could not be written.
func (f *tableFile) flush() error {
	if len(f.buf) == 0 {
		return nil
	}
	n, err := f.File.Write(f.buf)
	if err == nil && n < len(f.buf) {
		err = io.ErrShortWrite
	}
	f.buf = f.buf[:copy(f.buf, f.buf[n:])]
	return err
}

// Sync is part of vfs.File.
func (f *tableFile) Sync() error {
	if err := f.flush(); err != nil {
		return err
	}
	return f.File.Sync()
}

// SyncData is part of vfs.File.
func (f *tableFile) SyncData() error {
	if err := f.flush(); err != nil {
		return err
	}
	return f.File.SyncData()
}

// SyncTo is part of vfs.File.
func (f *tableFile) SyncTo(n int64) (full bool, err error) {
	if err := f.flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(n)
}
