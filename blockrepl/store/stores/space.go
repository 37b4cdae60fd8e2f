package stores

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: the opening of a store. Does: measures its journals, without waiting for a disk that hangs. Goes to:
// packages space, reclaim and reservation.

// watchSpace sets the fields Space and Reclaim of a store whose journals are open. It may hang.
func (s *Set) watchSpace(st *Store) {
	old := s.placeOf(st, st.Snapshots, st.SnapshotHome)
	st.Space = &space.Store{Log: old, Snapshots: old}
	st.Reclaim = s.fileSystems.of(old).New(st.SnapshotDir, old.Disk, st.Snapshots.FreeUnused)
	if st.Journal != st.Snapshots {
		log := s.placeOf(st, st.Journal, st.LogHome)
		st.Space.Log = log
		st.Reclaim.SetLog(s.fileSystems.of(log).New(st.LogDir, log.Disk, st.Journal.FreeUnused))
	}
}

func (s *Set) placeOf(st *Store, j *journal.Journal, dir string) *space.Place {
	type figures struct{ free, reserve int64 }
	free := newGauge(st, func() (f figures) {
		f.free, f.reserve = j.Space()
		return f
	})
	total := newGauge(st, func() int64 { return s.below(st, dir).Total })
	return &space.Place{Dir: dir, FileSystem: s.below(st, dir).ID, Total: total.value, Bytes: newGauge(st, j.DiskBytes).value,
		Space: func() (int64, int64, bool) {
			f, stale := free.read()
			return f.free, f.reserve, stale
		}}
}

// below returns the file system of one of a store's directories, or zero if that is unknown.
func (s *Set) below(st *Store, dir string) space.FileSystem {
	if host, ok := s.o.DiskFiles.(disks.Host); ok && !st.IsData() {
		on, _ := host.Space(dir)
		return space.FileSystem{ID: on.FileSystem, Total: on.TotalBytes}
	}
	on, _ := space.Below(dir)
	return on
}

// gauge repeats its last measurement while a store's disk does not answer, and after the store is closed. A closed
// journal has no free space, and its disk must not count as full for that.
type gauge[T any] struct {
	st      *Store
	measure func() T
	last    atomic.Pointer[T]
}

func newGauge[T any](st *Store, measure func() T) *gauge[T] {
	g := &gauge[T]{st: st, measure: measure}
	g.last.Store(new(measure()))
	return g
}

func (g *gauge[T]) read() (_ T, stale bool) {
	if g.st.IsData() {
		return g.measure(), false
	}
	err := g.st.Try(func() {
		if now := g.measure(); g.st.Err() == nil {
			g.last.Store(&now) // also a late answer, because the disk may always be late
		}
	})
	return *g.last.Load(), err != nil
}

func (g *gauge[T]) value() T {
	v, _ := g.read()
	return v
}

// fileSystems holds the *reclaim.FileSystem of each file system that has had a journal.
type fileSystems struct{ sync.Map }

func (f *fileSystems) of(p *space.Place) *reclaim.FileSystem {
	var key any = p.FileSystem
	if p.FileSystem == 0 {
		key = p.Dir
	}
	on, _ := f.LoadOrStore(key, reclaim.NewFileSystem())
	return on.(*reclaim.FileSystem)
}

// Spaces returns the field Space of each open store.
func (s *Set) Spaces() (list []*space.Store) {
	for _, st := range s.All() {
		list = append(list, st.Space)
	}
	return list
}

// Serving is like For, but does no I/O. It returns nil if the store is not open, or does not exist yet.
func (s *Set) Serving(disk string) *Store { return s.IfOpen(s.Wanted(disk)) }

// IfOpen is like ByID, but does no I/O. It returns nil if the store is not open.
func (s *Set) IfOpen(id string) *Store {
	all := s.All()
	if i := slices.IndexFunc(all, func(st *Store) bool { return st.ID == id }); i >= 0 {
		return all[i]
	}
	return nil
}

// Reclaimers returns the store's one or two Reclaimers.
func (st *Store) Reclaimers() []*reclaim.Reclaimer {
	return slices.Compact([]*reclaim.Reclaimer{st.Reclaim, st.Reclaim.Log()})
}

// SnapshotDisk names the disk of the store's old contents for package reservation.
func (st *Store) SnapshotDisk() string {
	if st.IsData() {
		return reservation.Journal
	}
	return st.Disk
}
