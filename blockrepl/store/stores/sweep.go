package stores

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the deletion of a volume, the opening of a store, and a timer. Does: deletes the logs that a removal, a
// rebuild or an interrupted move has left behind. Goes to: stray.go, which judges each log that no anchor names.

// holds counts the users of the logs in a store that no anchor names yet.
type holds struct {
	sweeping chan struct{} // a lock, held during a sweep
	sweeps   disks.Gate    // limits the wait for a sweep; never shut
	// doubted has the time since which each unexplained log has been kept. It is guarded by sweeping.
	doubted     map[record.VolumeID]time.Time
	unexplained atomic.Pointer[[]record.VolumeID] // nil until the first sweep

	mu    sync.Mutex // guards count
	count map[record.VolumeID]int
}

func (h *holds) init() {
	h.sweeping = make(chan struct{}, 1)
	h.sweeps = disks.NewGate()
	h.count = map[record.VolumeID]int{}
}

// add waits for a running sweep, which may have chosen to delete the volume's logs.
func (h *holds) add(id record.VolumeID) (release func()) {
	h.sweeping <- struct{}{}
	defer func() { <-h.sweeping }()
	h.change(id, 1)
	return sync.OnceFunc(func() { h.change(id, -1) })
}

func (h *holds) change(id record.VolumeID, by int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.count[id] += by
	if h.count[id] == 0 {
		delete(h.count, id)
	}
}

func (h *holds) list() []record.VolumeID {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.count))
}

// Keep protects a volume's logs in the store from the sweep, until release is called.
func (st *Store) Keep(id record.VolumeID) (release func()) { return st.holds.add(id) }

// Hold is like Store.Keep, but refuses if st has a log of the volume that must not be replaced.
func (s *Set) Hold(st *Store, id record.VolumeID) (release func(), err error) {
	if err := s.CheckVacant(st, id, ""); err != nil {
		return nil, err
	}
	return st.Keep(id), nil
}

// CheckVacant returns an error if the volume's log in st may belong to a found image, other than the one at the path adopted.
// It also refuses a store whose files were deleted, or whose log may be newer than the one in use.
func (s *Set) CheckVacant(st *Store, id record.VolumeID, adopted string) error {
	if len(st.Missing().Journal) > 0 {
		return fmt.Errorf("files of the journal of disk %s were deleted", st.Disk)
	}
	for _, f := range s.disks.Load().Found() {
		if st.IsData() || f.Path == adopted || !slices.Contains(volumesOf(&f), id) {
			continue
		}
		if has, err := st.Journal.Has(id); has || err != nil {
			return fmt.Errorf("disk %s keeps the volume's log for the found image %s", st.Disk, f.Path)
		}
	}
	return s.checkNotNewer(st, id)
}

// volumesOf returns the volumes whose logs may belong to a found image.
func volumesOf(f *disks.Found) []record.VolumeID { return []record.VolumeID{f.Volume, f.RecoveredAs} }

// Drop deletes a stopped volume from the data directory. Its logs on a disk go too, or else with a later Sweep.
func (s *Set) Drop(id record.VolumeID) error {
	home, _ := s.HomeOf(id) // a damaged anchor must not prevent the deletion
	if err := datadir.DropRecords(s.Data.Journal, id); err != nil {
		return err
	}
	s.o.Data.HighWater.Drop(id)
	s.o.Data.HighWater.Drop(datadir.SnapshotLogID(id))
	if home != s.Data.ID {
		s.slotOf(home).deleted.Store(id, true)
	}
	for _, st := range s.All()[1:] {
		if st.ID == home {
			s.sweepSoon(st, 0)
		}
	}
	return errors.Join(s.Data.Sums.Remove(id), s.Data.Changes.Remove(id))
}

// Sweep deletes the logs on the disks that belong to no copy and to no found image. It waits only briefly for each disk.
func (s *Set) Sweep() { s.SweepAhead(0) }

// SweepAhead is like Sweep, as if the time ahead had passed.
func (s *Set) SweepAhead(ahead time.Duration) {
	for _, st := range s.All()[1:] {
		s.sweepSoon(st, ahead)
	}
}

func (s *Set) sweepSoon(st *Store, ahead time.Duration) {
	_ = st.holds.sweeps.Try(func() { // a late sweep continues, and the next one is skipped meanwhile
		if err := s.sweep(st, ahead); err != nil && st.Err() == nil && s.running.Err() == nil {
			s.o.Logger.Warn("unused logs cannot be deleted yet, and keep taking disk space", "disk", st.Disk, "err", err)
		}
	})
}

func (s *Set) sweep(st *Store, ahead time.Duration) error {
	st.holds.sweeping <- struct{}{}
	defer func() { <-st.holds.sweeping }()
	used, err := s.usedLogs(st, ahead)
	if used == nil {
		return err
	}
	for _, j := range st.Journals() {
		ids, err := j.Volumes()
		if err != nil {
			return err
		}
		for _, id := range slices.DeleteFunc(ids, func(id record.VolumeID) bool { return used[id] }) {
			if err := errors.Join(st.Sums.Remove(id), st.Changes.Remove(id), st.RemoveStamp(id), j.DropVolume(id)); err != nil {
				return err
			}
			s.slotOf(st.ID).deleted.Delete(id)
		}
	}
	return nil
}

// usedLogs returns the ids of the logs that must stay in st, or nil if that cannot be known now.
func (s *Set) usedLogs(st *Store, ahead time.Duration) (map[record.VolumeID]bool, error) {
	set := s.disks.Load()
	if !set.Searched(st.Disk) {
		return nil, nil
	}
	volumes := st.holds.list() // before the anchors, because a hold ends once its anchor is written
	for _, f := range set.Found() {
		volumes = append(volumes, volumesOf(&f)...)
	}
	ids, err := st.Journal.Volumes()
	if err != nil {
		return nil, err
	}
	images := sync.OnceValues(func() (own, foreign disks.ImageVolumes) { return set.VolumesServedBy(st.Disk) })
	var doubted []record.VolumeID
	for _, id := range ids {
		if slices.Contains(volumes, id) {
			continue
		}
		_, deleted := s.slotOf(st.ID).deleted.Load(id)
		if deleted {
			if home, _ := s.HomeOf(id); home == st.ID { // the server has a new copy, which was not deleted
				s.slotOf(st.ID).deleted.Delete(id)
			}
		}
		switch s.judge(st, id, deleted, images) {
		case needed:
			volumes = append(volumes, id)
		case unexplained:
			doubted = append(doubted, id)
		}
	}
	volumes = append(volumes, s.stillKept(st, doubted, ahead)...)
	used := map[record.VolumeID]bool{}
	for _, id := range volumes {
		for _, log := range append(snapshotLogs(id), id) {
			used[log] = true
		}
	}
	return used, nil
}

// hasState reports whether the data directory's journal has the state of a created volume.
func (s *Set) hasState(id record.VolumeID) bool {
	if has, _ := s.Data.Journal.Has(id); !has {
		return false
	}
	log, err := s.Data.Journal.Log(id)
	if err != nil {
		return false
	}
	hard, _, err := datadir.LoadHard(log)
	return err == nil && !hard.State.IsZero()
}

// sweepAtOpening deletes the checksums and the records of changes of volumes that the store no longer has. A crash or
// `journal remove` leaves those behind. In the data directory it also deletes the logs of copies that have moved to a disk.
func (st *Store) sweepAtOpening() error {
	ids, err := st.Journal.Volumes()
	if err != nil {
		return err
	}
	kept := map[record.VolumeID]bool{}
	for _, id := range ids {
		kept[id] = true
		if anchor, _, _ := homeIn(st.Journal, id); anchor != nil && st.IsData() { // the volume reports a damaged anchor
			kept[id] = false
			err = errors.Join(err, st.dropLogs(id))
		}
	}
	keep := func(id record.VolumeID) bool { return kept[id] }
	return errors.Join(err, st.Sums.Sweep(keep), st.Changes.Sweep(keep))
}
