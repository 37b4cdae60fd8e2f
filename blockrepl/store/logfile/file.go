// Package logfile has what the checksummed logs of a server share: their file system, the durable append, and two forms
// of entries. A log of text has [Lines], and skips a damaged one. A binary log has frames ([End]), and ends at a damaged one.
// Package atomicfile replaces a log as a whole.
//
// After a failed write or fsync the kernel may have dropped any of the bytes, and a later fsync need not say so. What
// follows from that depends on what the log is for, so its owner decides:
//
//	datadir (events)  writes the lines again at the same offset
//	audit             does the same, and blanks the rest of the failed write
//	dirsync, changes  replace the file with the next write
//	sums              removes the file, because outdated checksums would accuse good blocks
package logfile

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
)

// File is an open file.
type File interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
	Close() error
}

// Files is a file system. The simulator provides one that loses unsynced data.
type Files interface {
	// MkdirAll durably creates dir and its parents.
	MkdirAll(dir string) error
	// Create creates a file, or empties an existing one. Open opens an existing file, or returns fs.ErrNotExist.
	Create(path string) (File, error)
	Open(path string) (File, error)
	Rename(from, to string) error
	Remove(path string) error
	// List returns the names in a directory, or fs.ErrNotExist.
	List(dir string) ([]string, error)
	SyncDir(dir string) error
	// Free is how many bytes can still be written to path's file system.
	Free(path string) (int64, error)
}

// ErrRead means that a file was opened, but could not be read.
var ErrRead = errors.New("the file cannot be read")

// Read returns up to n bytes at off of a file. With ErrRead it returns the bytes before the failure.
func Read(files Files, path string, off, n int64) ([]byte, error) {
	f, err := files.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() // nothing was written
	b, err := io.ReadAll(io.NewSectionReader(f, off, n))
	if err != nil {
		return b, fmt.Errorf("%s: %w: %w", path, ErrRead, err)
	}
	return b, nil
}

// Append durably writes b at the offset end of a file. If end is 0, it durably creates or empties the file.
func Append(files Files, path string, end int64, b []byte) error {
	open := files.Open
	if end == 0 {
		open = files.Create
	}
	f, err := open(path)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(b, end); err == nil {
		err = f.Sync()
	}
	if err == nil && end == 0 {
		err = files.SyncDir(filepath.Dir(path))
	}
	return errors.Join(err, f.Close())
}

// Copy durably copies n bytes at off to the same place in another file. It stops at the end of from.
func Copy(to, from File, off, n int64) (copied int64, err error) {
	buf := make([]byte, max(0, min(n, 256<<10)))
	for copied < n && err == nil {
		var got int
		if got, err = from.ReadAt(buf[:min(n-copied, int64(len(buf)))], off+copied); got == 0 {
			break
		}
		if _, err := to.WriteAt(buf[:got], off+copied); err != nil {
			return 0, err
		}
		copied += int64(got)
	}
	if copied > 0 {
		if err := to.Sync(); err != nil {
			return 0, err
		}
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return copied, fmt.Errorf("%w at byte %d: %w", ErrRead, off+copied, err)
	}
	return copied, nil
}
