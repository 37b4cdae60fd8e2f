package stores

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server's start and stop, the probes of the disks, and the opening of a copy. Does: opens, creates and
// closes the stores. Goes to: the volumes, each of which uses one store.

var errStopped = disks.ErrStopping

// Options configures a Set.
type Options struct {
	Data        *datadir.Dir
	DataDir     string
	JournalDir  string        // the top-level key journal, which is the default for all disks
	Files       datadir.Files // of the data directory
	DiskFiles   datadir.Files
	OpenJournal func(journal.Options) (*journal.Journal, error)
	// Disks are those of the configuration. They only serve to divide memory.
	Disks       []disks.Config
	PeerTimeout time.Duration
	Wall        func() time.Time
	Logger      *slog.Logger
	// Hangs is called when a store's journal has completed no batch for the time d, and with 0 when it answers again.
	// It must not block.
	Hangs func(st *Store, d time.Duration)
}

// Set is the stores of a server. It is safe for concurrent use.
type Set struct {
	Data *Store

	o        Options
	pool     *journal.Pool
	disks    atomic.Pointer[disks.Set]                  // nil until UseDisks
	isGone   atomic.Pointer[func(record.VolumeID) bool] // nil until UseDirectory
	running  context.Context                            // ends with Close
	stop     context.CancelFunc
	watchers sync.WaitGroup

	fileSystems fileSystems

	mu    sync.Mutex       // guards slots and their marked fields; no I/O under it
	slots map[string]*slot // by the id of the disk
}

// slot holds the successive openings of one disk's store.
type slot struct {
	opening   chan struct{} // a lock, held while the store is being opened
	moveSteps atomic.Int64  // see Set.MoveSteps
	deleted   sync.Map      // the ids of the volumes that were deleted on purpose, until a sweep has deleted their logs

	// Guarded by Set.mu.
	store    *Store // the last opening, or nil
	detached bool   // the disk was given up since, so store may be opened again
}

// Open opens the store of the data directory. The probes of the disks open the others.
func Open(o Options) (*Set, error) {
	directories := slices.DeleteFunc(slices.Clone(o.Disks), func(c disks.Config) bool { return c.Path == "" })
	s := &Set{o: o, pool: journal.NewPool(len(directories)), slots: map[string]*slot{}}
	home := cmp.Or(datadir.OwnJournalDir(o.DataDir, o.JournalDir), o.DataDir)
	dir := datadir.RecordsDir(o.DataDir, o.JournalDir)
	j, err := o.OpenJournal(journal.Options{Dir: dir, Logger: o.Logger, Pool: s.pool})
	if err != nil {
		return nil, fmt.Errorf("open journal: %w", err)
	}
	s.running, s.stop = context.WithCancel(context.Background())
	s.Data = &Store{Disk: disks.Data, Layout: Layout{Dir: o.DataDir, LogHome: home, SnapshotHome: home, LogDir: dir, SnapshotDir: dir},
		Journal: j, Snapshots: j, Sums: o.Data.Sums, Changes: o.Data.Changes, Files: o.Files, gate: disks.NewGate()}
	if err := s.prepare(s.Data); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// prepare repairs what a crash or a bad disk has left in a store whose journals are open, and completes its fields.
func (s *Set) prepare(st *Store) error {
	for _, j := range st.Journals() {
		if err := datadir.Salvage(j, s.o.Wall, s.o.Logger); err != nil {
			return err
		}
	}
	if err := st.sweepAtOpening(); err != nil {
		s.o.Logger.Warn("unused checksums or records of changes could not be removed; they only take disk space", "err", err)
	}
	st.holds.init()
	st.Stalls = apply.NewStallWatch(replica.HungTimeouts*s.o.PeerTimeout, func(d time.Duration) { s.o.Hangs(st, d) })
	s.watchSpace(st)
	return nil
}

// UseDisks must be called once, before any copy is opened.
func (s *Set) UseDisks(set *disks.Set) { s.disks.Store(set) }

// All returns the open stores: Data, and then the others by the names of their disks.
func (s *Set) All() []*Store {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := []*Store{s.Data}
	for _, sl := range s.slots {
		if sl.store != nil && sl.store.Err() == nil {
			list = append(list, sl.store)
		}
	}
	slices.SortFunc(list[1:], func(a, b *Store) int { return cmp.Compare(a.Disk, b.Disk) })
	return list
}

// OnDisk returns the open store that lies on the named disk, or nil.
func (s *Set) OnDisk(name string) *Store {
	for _, st := range s.All() {
		if st.Disk == name {
			return st
		}
	}
	return nil
}

// Wanted returns the id of the store in which the copies with an image on the named disk belong. It does no I/O.
func (s *Set) Wanted(disk string) string {
	d, _ := s.disks.Load().StoreDisk(disk)
	return d.ID
}

// For returns the store for a new copy with an image on the named disk, and creates it if necessary.
func (s *Set) For(disk string) (*Store, error) {
	d, onDisk := s.disks.Load().StoreDisk(disk)
	if !onDisk {
		return s.Data, nil
	}
	if err := d.Err(); err != nil {
		return nil, err
	}
	if err := s.o.Data.AllowStores(); err != nil {
		return nil, err
	}
	return s.ByID(d.ID)
}

// ByID returns the store with that id, or the reason why its disk cannot be used. If the disk works and has no store, it
// gets an empty one.
func (s *Set) ByID(id string) (*Store, error) {
	if id == "" {
		return s.Data, nil
	}
	err := s.disks.Load().RunOn(id, func(c disks.Config) error { return s.ensureOpen(c, id, true) })
	if err != nil {
		return nil, err
	}
	st, _ := s.last(id)
	return st, nil
}

// last returns the last opening of a disk's store, or nil, and whether a new opening is due.
func (s *Set) last(id string) (st *Store, due bool) {
	sl := s.slotOf(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	return sl.store, sl.store == nil || sl.detached
}

func (s *Set) slotOf(id string) *slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.slots[id] == nil {
		s.slots[id] = &slot{opening: make(chan struct{}, 1)}
	}
	return s.slots[id]
}

// Attach implements disks.Stores.
func (s *Set) Attach(c disks.Config, id string) error {
	if s.staysClosed(id) {
		return nil
	}
	if err := s.ensureOpen(c, id, false); err != nil {
		return err
	}
	switch st, due := s.last(id); {
	case due && c.Journal != "" && disks.Unused(s.o.DiskFiles, c.Path, id): // keep new copies away, which would get no log
		if err := checkLogHome(s.o.DiskFiles, c.Journal); err != nil {
			return unusableLogHome(c, err)
		}
	case due:
		return nil
	case st.SnapshotHome != c.Path:
		return fmt.Errorf("its path has changed from %s, so its store is opened again", st.SnapshotHome)
	case st.Journal != st.Snapshots:
		return s.probeLogDisk(st)
	}
	return nil
}

// Detach implements disks.Stores.
func (s *Set) Detach(id string, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sl := s.slots[id]
	if sl == nil || sl.store == nil {
		return
	}
	sl.store.scratchGate.Shut(why)
	if !sl.detached {
		sl.detached = true
		sl.store.abandon(why)
	}
}

// ensureOpen opens a disk's store unless it is open. A store that has failed returns its error until the disk is given up.
// The call may hang.
func (s *Set) ensureOpen(c disks.Config, id string, create bool) error {
	sl := s.slotOf(id)
	if clock.Take(s.running, sl.opening) != nil {
		return errStopped
	}
	defer func() { <-sl.opening }()
	old, due := s.last(id)
	if !due {
		return old.Err()
	}
	if old != nil && !s.awaitEnd(old) || s.running.Err() != nil {
		return errStopped
	}
	st, err := s.open(c, id, create)
	if st == nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.store, sl.detached = st, false
	if s.running.Err() != nil {
		st.abandon(errStopped)
		return errStopped
	}
	s.watchers.Go(func() { s.runWatch(st) })
	return nil
}

// awaitEnd waits until the abandoned calls of a closed store have ended, because one of them may still write. It returns
// false if the server stops first.
func (s *Set) awaitEnd(st *Store) bool {
	for !st.gate.Idle() {
		if !clock.Sleep(s.running, s.o.PeerTimeout/20) {
			return false
		}
	}
	return st.awaitRelease(s.running.Done())
}

// open returns nil without an error if the disk has no store, and create is false.
func (s *Set) open(c disks.Config, id string, create bool) (*Store, error) {
	file := storeFile{Log: wantedLog(c, datadir.OwnJournalDir(s.o.DataDir, s.o.JournalDir))}
	layout, err := s.placeLogs(c, id, file.Log)
	isNew := errors.Is(err, fs.ErrNotExist)
	if isNew {
		layout = file.layout(c.Path, id)
		if !create {
			return nil, nil
		}
		err = s.checkMounted(layout)
	}
	if err != nil {
		return nil, err
	}
	st := &Store{ID: id, Disk: c.Name, Layout: layout, gate: disks.NewGate(), scratchGate: disks.NewGate()}
	if err := s.openJournals(st, !isNew); err != nil {
		return nil, err
	}
	st.Files = gatedFiles{s.o.DiskFiles, st.gate, st.Dir}
	st.Sums = datadir.NewSums(st.Dir, st.Files)
	st.Sums.ShareMemory(s.Data.Sums)
	st.Changes = changes.NewStore(st.Files, datadir.ChangesDir(st.Dir))
	if err = s.prepare(st); err == nil && isNew {
		err = disks.WriteSealed(s.o.DiskFiles, storeFilePath(c.Path, id), file)
	}
	if err != nil {
		return nil, errors.Join(err, st.closeJournals())
	}
	return st, nil
}

// checkMounted returns an error unless the directories exist in which a new store's journals are to be created.
func (s *Set) checkMounted(l Layout) error {
	for _, dir := range []string{l.Dir, l.LogHome} {
		if _, err := s.o.DiskFiles.List(dir); err != nil {
			return fmt.Errorf("create the journal %s: %w", l.LogDir, err)
		}
	}
	return nil
}

func (s *Set) openJournals(st *Store, mustExist bool) (err error) {
	st.Journal, err = s.openJournal(st, st.LogDir, mustExist)
	st.Snapshots = st.Journal
	if err != nil || st.SnapshotDir == st.LogDir {
		return err
	}
	if st.Snapshots, err = s.openJournal(st, st.SnapshotDir, mustExist); err != nil {
		_ = st.Journal.Close() // nothing was written
	}
	return err
}

// simulatedFiles is a file system for tests, which also has to carry the journals.
type simulatedFiles interface {
	JournalOptions(journal.Options) journal.Options
}

func (s *Set) openJournal(st *Store, dir string, mustExist bool) (*journal.Journal, error) {
	o := journal.Options{Dir: dir, Logger: s.o.Logger.With("disk", st.Disk), Pool: s.pool, MustExist: mustExist, Abandonable: true}
	if files, ok := s.o.DiskFiles.(simulatedFiles); ok {
		o = files.JournalOptions(o)
	}
	j, err := s.o.OpenJournal(o)
	if mustExist && errors.Is(err, fs.ErrNotExist) {
		return nil, missingJournal(st.Disk, dir, storeFilePath(st.SnapshotHome, st.ID), err)
	}
	return j, err
}

func missingJournal(disk, dir, storeFile string, err error) error {
	return &disks.Error{Disk: disk, Condition: disks.Condition{State: disks.Missing, Why: err.Error(),
		Next: finding.Advise("mount the disk with %s, or put that directory back; if it is lost, type: rm -rf %s %s", dir, units.ShellWord(dir), units.ShellWord(storeFile))}}
}

func unusableLogHome(c disks.Config, err error) error {
	return &disks.Error{Disk: c.Name, Condition: disks.Condition{State: disks.Missing, Why: err.Error(),
		Next: finding.Advise("mount the disk with %s, and make that directory writable for the server", c.Journal)}}
}

// runWatch closes a store when one of its journals fails, and has the disk's probe report that. It ends with the store.
func (s *Set) runWatch(st *Store) {
	select {
	case <-st.Done():
		return
	case <-st.Journal.Failed():
	case <-st.Snapshots.Failed():
	}
	st.abandon(cmp.Or(st.Journal.Err(), st.Snapshots.Err()))
	if set := s.disks.Load(); set != nil {
		set.ProbeSoon(st.ID)
	}
}

// Close closes all stores. The volumes must have stopped. It waits for a hung disk until that is given up.
func (s *Set) Close() error {
	s.mu.Lock()
	s.stop()
	ids := slices.Sorted(maps.Keys(s.slots))
	s.mu.Unlock()
	var closing sync.WaitGroup
	for _, id := range ids {
		closing.Go(func() { s.close(id) })
	}
	closing.Wait()
	s.watchers.Wait()
	return s.Data.Journal.Close()
}

func (s *Set) close(id string) {
	if st, _ := s.last(id); st != nil && st.Err() == nil {
		if err := do(st.gate, st.closeJournals); err != nil {
			s.o.Logger.Warn("the journal of a disk was not closed cleanly; the next start recovers it", "disk", st.Disk, "err", err)
		}
		st.abandon(errStopped)
	}
	// Wait briefly for a store that is being opened or abandoned, so that a working disk is free when the server has stopped.
	ctx, cancel := context.WithTimeout(context.Background(), s.o.PeerTimeout/2)
	defer cancel()
	_ = clock.Take(ctx, s.slotOf(id).opening)
	if st, _ := s.last(id); st != nil {
		st.awaitRelease(ctx.Done())
	}
}

func (st *Store) closeJournals() (err error) {
	for _, j := range st.Journals() {
		err = errors.Join(err, j.Close())
	}
	return err
}
