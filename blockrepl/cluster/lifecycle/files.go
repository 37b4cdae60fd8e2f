package lifecycle

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// Comes from: a volume that is removed, restored or deleted. Does: renames or deletes its image, which is a
// file or a link of package lvm or disks; never touches another device. Goes to: the file system.

// IsThere reports whether a file is at path. The link to an inactive logical volume or an absent disk counts.
func (l *Volumes) IsThere(path string) bool {
	if _, linked := lvm.Linked(path); linked || l.Images.Linked(path) {
		return true
	}
	f, err := l.Files.Open(path)
	if err == nil {
		f.Close() // the error does not matter, because nothing was written
	}
	return !errors.Is(err, fs.ErrNotExist)
}

// checkDiskAnswers returns an error if the file system of an image that the operator has named hangs. A change asks
// before it stores anything, so that it fails with the cause, and can be repeated later.
func (l *Volumes) checkDiskAnswers(e *datadir.Entry) error {
	path := e.Image
	if !filepath.IsAbs(path) {
		return nil
	}
	_, err := disks.Look(&l.lookups, filepath.Dir(path), disks.Patiently, func() (bool, error) {
		return disks.IsDevice(path) || l.IsThere(path), nil
	})
	return err
}

// purge deletes everything of a stopped volume. The entry is deleted last, so that a restart can finish the
// job after a crash.
func (l *Volumes) purge(e *datadir.Entry) (err error) {
	if e.OwnImage {
		err = l.RemoveImage(e.Path(l.Data))
	}
	if err == nil {
		err = l.Server.DropRecords(e.UUID)
	}
	if err == nil {
		return l.forget(e)
	}
	// Mark it removed, or the next start would create the volume after all; Expire retries the deletion.
	if e.State == datadir.EntryNew && e.OwnImage {
		e.Removed = l.Wall().UTC()
		e.State = datadir.EntryRemoved
		e.Left = nothingKept
		err = errors.Join(err, l.Keep(*e))
	}
	return err
}

// RemoveImage durably removes an image. A missing file is not an error.
func (l *Volumes) RemoveImage(path string) error {
	if err := l.Images.Discard(path); err != nil {
		return fmt.Errorf("remove image %s: %w", path, err)
	}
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

// errNotDurable marks an error of MoveImage after which the file has been renamed, but a crash may undo the rename.
var errNotDurable = errors.New("cannot sync its directory")

// MoveImage durably renames an image file. A missing file is not an error: a witness has none, and a disk may
// be absent. Devices are not renamed.
func (l *Volumes) MoveImage(from, to string) error {
	if disks.IsDevice(from) {
		return nil
	}
	err := l.Files.Rename(from, to)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("rename image: %w", err)
	}
	if err := l.Files.SyncDir(filepath.Dir(from)); err != nil {
		return fmt.Errorf("rename image: %w: %w", errNotDurable, err)
	}
	return nil
}
