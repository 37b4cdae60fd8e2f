// Package atomicfile replaces small files so that a crash leaves either the old content or the new.
package atomicfile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// TempSuffix ends the name of the temporary file that Write renames into place. A crash may leave that file behind; the
// next Write reuses it.
const TempSuffix = ".new"

// File is a file that is open for writing.
type File interface {
	io.WriterAt
	Sync() error
	Close() error
}

// FS is a file system whose open files have the type F.
type FS[F File] interface {
	// Create creates or truncates a file.
	Create(path string) (F, error)
	Rename(from, to string) error
	Remove(path string) error
	SyncDir(dir string) error
}

// Write creates or replaces the file at path. The content and the name are durable when it returns nil. Calls
// for one path must not overlap.
func Write[F File](files FS[F], path string, content []byte) error {
	temp := path + TempSuffix
	f, err := files.Create(temp)
	if err != nil {
		return fmt.Errorf("create %s: %w", temp, err)
	}
	err = install(files, f, path, content)
	if err = cmp.Or(err, f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// WriteOpen is like Write, but returns the file still open, so that the caller can append to it. Unlike Write, it adds
// no context to the file system's errors.
func WriteOpen[F File](files FS[F], path string, content []byte) (none F, err error) {
	f, err := files.Create(path + TempSuffix)
	if err != nil {
		return none, err
	}
	if err := install(files, f, path, content); err != nil {
		return none, errors.Join(err, f.Close())
	}
	return f, nil
}

// install fills f, the temporary file of path, and durably renames it to path.
func install[F File](files FS[F], f F, path string, content []byte) error {
	_, err := f.WriteAt(content, 0)
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = files.Rename(path+TempSuffix, path)
	}
	if err != nil {
		_ = files.Remove(path + TempSuffix) // the temporary file may hold secrets; the caller needs the first error, not this one
		return err
	}
	return files.SyncDir(filepath.Dir(path))
}

// Host is the host's file system. It creates files that only their owner can read.
type Host struct{}

// Create implements FS.
func (Host) Create(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
}

// Rename implements FS.
func (Host) Rename(from, to string) error { return os.Rename(from, to) }

// Remove implements FS.
func (Host) Remove(path string) error { return os.Remove(path) }

// SyncDir implements FS.
func (Host) SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
