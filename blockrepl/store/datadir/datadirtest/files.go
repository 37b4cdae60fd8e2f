// Package datadirtest keeps a data directory and its images in memory, for tests.
package datadirtest

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Files implements datadir.Files on pebble's file system in memory.
type Files struct{ FS vfs.FS }

func (f Files) MkdirAll(dir string) error {
	if err := f.FS.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for dir != "/" {
		dir = filepath.Dir(dir)
		if err := f.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

func (f Files) Lock(path string) (io.Closer, error) {
	return f.FS.Lock(path)
}

func (f Files) Create(path string) (datadir.File, error) { return f.FS.Create(path, "test") }

func (f Files) Open(path string) (datadir.File, error) {
	if _, err := f.FS.Stat(path); err != nil {
		return nil, err // OpenReadWrite would create a missing file
	}
	return f.FS.OpenReadWrite(path, "test")
}

func (f Files) Rename(from, to string) error { return f.FS.Rename(from, to) }

func (f Files) Remove(path string) error { return f.FS.Remove(path) }

func (f Files) List(dir string) ([]string, error) { return f.FS.List(dir) }

func (f Files) SyncDir(dir string) error {
	d, err := f.FS.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func (f Files) Free(string) (int64, error) { return 1 << 40, nil }

// Image opens or durably creates an image file.
func (f Files) Image(path string) (image.File, error) {
	if _, err := f.FS.Stat(path); !errors.Is(err, os.ErrNotExist) {
		return f.FS.OpenReadWrite(path, "test")
	}
	file, err := f.FS.Create(path, "test")
	if err != nil {
		return nil, err
	}
	return file, errors.Join(file.Sync(), f.SyncDir(filepath.Dir(path)))
}
