package lifecycle

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/datadir"
)

// Comes from: a volume that is removed, restored or deleted. Does: renames or deletes its image file; never
// touches a device. Goes to: the file system.

// IsThere reports whether a file is at path.
func (l *Volumes) IsThere(path string) bool {
	f, err := l.Files.Open(path)
	if err == nil {
		f.Close() // nothing was written
	}
	return !errors.Is(err, fs.ErrNotExist)
}

// IsDevice reports whether a block device is at path.
func IsDevice(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Mode().Type() == fs.ModeDevice
}

// purge deletes everything of a stopped volume. The entry is deleted last, so that a restart can finish the
// job after a crash.
func (l *Volumes) purge(e *datadir.Entry) error {
	if e.OwnImage {
		if err := l.removeFile(e.Path(l.Data)); err != nil {
			return err
		}
	}
	if err := l.Server.DropRecords(e.UUID); err != nil {
		return err
	}
	return l.forget(e)
}

// removeFile durably removes an image. A missing file is not an error.
func (l *Volumes) removeFile(path string) error {
	err := l.Files.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = l.Files.SyncDir(filepath.Dir(path))
	}
	if err != nil {
		return fmt.Errorf("remove image %s: %w", path, err)
	}
	return nil
}

// MoveImage durably renames an image file. A missing file is not an error: a witness has none, and a disk may
// be absent. Devices are not renamed.
func (l *Volumes) MoveImage(from, to string) error {
	if IsDevice(from) {
		return nil
	}
	err := l.Files.Rename(from, to)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = l.Files.SyncDir(filepath.Dir(from))
	}
	if err != nil {
		return fmt.Errorf("rename image: %w", err)
	}
	return nil
}
