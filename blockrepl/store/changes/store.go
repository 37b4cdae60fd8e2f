package changes

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Store is the directory that holds a record of changes for each of a server's volumes.
type Store struct {
	// Limits bounds the files and the memory of each volume. A test may lower the limits before the first Open, to
	// reach them with little data.
	Limits Limits

	files logfile.Files
	dir   string
}

// NewStore returns the store in dir, which is created when it is needed.
func NewStore(files logfile.Files, dir string) *Store {
	return &Store{Limits: defaultLimits, files: files, dir: dir}
}

func (s *Store) dirOf(id record.VolumeID) string {
	return filepath.Join(s.dir, hex.EncodeToString(id[:]))
}

// freeSpaceMargin returns how many bytes must stay free on the disk when a run file of the given size is written.
func freeSpaceMargin(bytes int64) int64 { return min(max(spareTimes*bytes, spareLeast), spareMost) }

// checkFree returns an error if the disk has fewer than need bytes free. It returns nil if the free space is unknown.
func (s *Store) checkFree(need int64) error {
	if free, err := s.files.Free(s.dir); err == nil && free < need {
		return fmt.Errorf("%d bytes are free, and %d are needed", free, need)
	}
	return nil
}

// Remove durably deletes a volume's record of changes.
func (s *Store) Remove(id record.VolumeID) error {
	dir := s.dirOf(id)
	if err := s.removeLog(dir); err != nil {
		return err
	}
	s.removeOthers(dir, nil)
	_ = s.files.Remove(dir) // a leftover directory is ignored, since its log is gone
	return nil
}

// removeLog durably deletes the log file in dir. That invalidates the runs in dir too, because only the log lists them.
func (s *Store) removeLog(dir string) error {
	err := s.files.Remove(filepath.Join(dir, logName))
	if err == nil || errors.Is(err, fs.ErrNotExist) { // an earlier removal may not be durable
		err = s.files.SyncDir(dir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the record of changes in %s: %w", dir, err)
	}
	return nil
}

// removeOthers deletes the files in dir that are not wanted. A failure only wastes space until the next call.
func (s *Store) removeOthers(dir string, wanted map[string]bool) {
	names, _ := s.files.List(dir)
	for _, name := range names {
		if !wanted[name] {
			_ = s.files.Remove(filepath.Join(dir, name))
		}
	}
}

// Sweep deletes the record of changes of every volume for which keep returns false.
func (s *Store) Sweep(keep func(record.VolumeID) bool) error {
	names, err := s.files.List(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		id, bad := hex.DecodeString(name)
		if bad == nil && len(id) == len(record.VolumeID{}) && !keep(record.VolumeID(id)) {
			err = errors.Join(err, s.Remove(record.VolumeID(id)))
		}
	}
	return err
}
