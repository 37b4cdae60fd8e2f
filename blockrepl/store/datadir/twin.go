package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
)

// Comes from: the uploader. Does: remembers across restarts that a running copy of this server uses its archive. Goes
// to: the empty file DATA/archive-twin.

// TwinMark is a file that exists while a running copy of this server is known to use its archive.
type TwinMark struct {
	Data  string // the data directory
	Files Files
}

func (m TwinMark) path() string { return filepath.Join(m.Data, "archive-twin") }

// IsSet reports whether the file may exist.
func (m TwinMark) IsSet() bool {
	_, err := readFile(m.Files, m.path())
	return !errors.Is(err, fs.ErrNotExist)
}

// Set durably creates or removes the file.
func (m TwinMark) Set(on bool) error {
	if on {
		return writeFile(m.Files, m.path(), nil)
	}
	if err := m.Files.Remove(m.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return m.Files.SyncDir(m.Data)
}
