package stores

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a clean-up that has deleted files of a disk's store under the running server. Does: notices that, and
// replaces the store once its copies have left. Goes to: package storage, which moves them while the files are open.

// Missing lists the files of a store that were deleted or moved.
type Missing struct {
	Journal []string // without these, the next opening loses logs
	Sums    []string // these only cost a scrub
}

// Missing returns the files that the last two calls of CheckFiles have missed. It does no I/O.
func (st *Store) Missing() Missing {
	if m := st.missing.Load(); m != nil {
		return *m
	}
	return Missing{}
}

// CheckFiles looks for the files of a disk's store, and may wait for the disk. One miss does not count, because the server
// itself may have been removing the file. Calls must not overlap.
func (st *Store) CheckFiles() {
	now := Missing{Sums: slices.DeleteFunc(st.Sums.Files(), st.hasSums())}
	for _, j := range st.Journals() {
		now.Journal = append(now.Journal, j.Missing()...)
	}
	before := st.suspects
	st.suspects = slices.Concat(now.Journal, now.Sums)
	slices.Sort(st.suspects)
	isNew := func(path string) bool {
		_, known := slices.BinarySearch(before, path)
		return !known
	}
	st.missing.Store(&Missing{slices.DeleteFunc(now.Journal, isNew), slices.DeleteFunc(now.Sums, isNew)})
}

// probeLogDisk tests the faster disk that has a store's logs. If their directory was deleted from a disk that is still
// mounted, the store must stay open until they are saved.
func (s *Set) probeLogDisk(st *Store) error {
	err := disks.ProbeDir(s.o.DiskFiles, filepath.Dir(st.LogDir))
	on, _ := space.Below(st.LogHome) // the id is 0 after an error
	switch {
	case err == nil:
		st.logFileSystem.Store(on.ID)
	case errors.Is(err, fs.ErrNotExist) && on.ID != 0 && on.ID == st.logFileSystem.Load() && len(st.Journal.Missing()) > 0:
		return nil
	}
	return err
}

// hasSums returns a function that reports whether a file of checksums exists. A disk that fails is reported elsewhere.
func (st *Store) hasSums() func(path string) bool {
	names, err := st.Files.List(datadir.SumsDir(st.Dir))
	slices.Sort(names)
	return func(path string) bool {
		_, has := slices.BinarySearch(names, filepath.Base(path))
		return has || err != nil && !errors.Is(err, fs.ErrNotExist)
	}
}

// Residents returns the volumes, running or not, whose anchors name the store of a disk.
func (s *Set) Residents(st *Store) ([]record.VolumeID, error) { return s.residents(st.ID) }

// HasLogs implements disks.Stores.
func (s *Set) HasLogs(id string) bool {
	if id == "" {
		return false
	}
	list, _ := s.residents(id) // the start reports a damaged list of volumes
	return len(list) > 0
}

func (s *Set) residents(store string) ([]record.VolumeID, error) {
	ids, err := s.Data.Journal.Volumes()
	return slices.DeleteFunc(ids, func(id record.VolumeID) bool {
		home, _ := s.HomeOf(id) // a damaged anchor names no store
		return home != store
	}), err
}

// Renew closes a store without residents, and renames what is left of its journals. The disk gets a new store at its next
// use.
func (s *Set) Renew(st *Store) error {
	return s.disks.Load().RunOn(st.ID, func(disks.Config) error {
		sl := s.slotOf(st.ID)
		if clock.Take(s.running, sl.opening) != nil {
			return errStopped
		}
		defer func() { <-sl.opening }()
		held := st.holds.list() // before the anchors, because a hold ends once its anchor is written
		residents, err := s.Residents(st)
		if err = errors.Join(err, st.Err()); err != nil {
			return err
		}
		if n := len(held) + len(residents); n > 0 {
			return fmt.Errorf("the store of disk %s still has %d copies", st.Disk, n)
		}
		s.Detach(st.ID, errors.New("files of its store were deleted"))
		if !s.awaitEnd(st) {
			return errStopped
		}
		return s.setAside(st)
	})
}

func (s *Set) setAside(st *Store) error {
	files := s.o.DiskFiles
	suffix := ".damaged-" + s.o.Wall().UTC().Format("20060102T150405")
	for _, dir := range []string{st.LogDir, st.SnapshotDir} {
		if err := files.Rename(dir, dir+suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := files.Remove(storeFilePath(st.SnapshotHome, st.ID)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return files.SyncDir(st.Dir)
}
