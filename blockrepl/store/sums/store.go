package sums

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A table's files are named by its volume's id in hexadecimal, and one of these suffixes.
const (
	logSuffix     = ".changes"
	pagesSuffix   = ".sums"
	patchesSuffix = ".patches"
)

// Store is the directory with the checksum tables of a disk. The tables share the bounds on memory.
type Store struct {
	files logfile.Files
	dir   string
	// shrink divides the bounds on logs and memory. It is 1, except in tests.
	shrink int64

	changedBytes, cachedBytes atomic.Int64
	memory                    *memory

	mu   sync.Mutex
	open []*Table
}

// NewStore returns the store in dir, which is created when it is needed.
func NewStore(files logfile.Files, dir string) *Store {
	s := &Store{files: files, dir: dir, shrink: 1}
	new(memory).add(s)
	return s
}

// Shrink divides the bounds on logs and memory by n, so that small tests reach them. Call it before Open.
func (s *Store) Shrink(n int64) { s.shrink = n }

// files is the durable part of a Table.
type files struct {
	home   atomic.Pointer[Store]  // a Move changes it, under all locks below
	base   atomic.Pointer[string] // the files' path without a suffix
	logger *slog.Logger

	// folding is held through a fold, and guards closed and unsynced. It is taken before logging.
	folding  clock.Mutex
	closed   bool
	unsynced int64 // bytes of pages written since the last fsync; a failed fold may leave some
	folds    atomic.Int64

	// logging guards log and end, and is held over their I/O. It is taken before Table.mu.
	logging  clock.Mutex
	log      logfile.File // nil after a failure, until the next fold
	end      logEnd
	synced   atomic.Uint64 // the Stamp (frame number) of the log as of the last Sync
	logBytes atomic.Int64  // the length of the log, without the root
	failed   atomic.Bool
	retryIn  atomic.Int64 // calls of Tidy until failed files are tried again

	opening sync.Mutex   // guards pages
	pages   logfile.File // nil until it is needed

	hand    int // the region whose pages were dropped last; guarded by Table.mu
	damaged atomic.Bool
	losses  atomic.Int64
	outage  outage
}

func (f *files) store() *Store { return f.home.Load() }

func (f *files) path(suffix string) string { return *f.base.Load() + suffix }

func (s *Store) baseOf(id record.VolumeID) *string {
	return new(filepath.Join(s.dir, hex.EncodeToString(id[:])))
}

// Options selects the table to open.
type Options struct {
	ID     record.VolumeID
	Blocks int64 // the image's size, in blocks
	// Least is the Stamp that was stored with the last checkpoint, or 0.
	Least Stamp
	// OnLost, if not nil, is called before missing or untrusted files are replaced. older is set if they are whole but lack
	// Least, as on a disk that went back in time.
	OnLost func(older bool)
	// Anew discards the files. Otherwise they are discarded only if they cannot be trusted.
	Anew bool
	// Blank says that the image is all zeroes. A new table then starts with the sum Zero for every block, and otherwise
	// with None.
	Blank  bool
	Logger *slog.Logger // may be nil
}

// Open opens a volume's table, or begins one. The caller must not have it open already.
func (s *Store) Open(o Options) *Table {
	t := s.newTable(o.ID, o.Logger)
	f := t.files
	if o.Anew {
		t.begin(&o)
	} else if err := t.resume(o.Least); err != nil {
		if o.OnLost != nil {
			o.OnLost(errors.Is(err, errOlder))
		}
		if !errors.Is(err, fs.ErrNotExist) || o.Least != 0 {
			f.warn("checksums are lost; the next scrub makes them anew", fmt.Errorf("open %s: %w", f.path(logSuffix), err))
		}
		t.begin(&o)
	}
	t.loadPatches()
	s.remember(t)
	return t
}

// OpenAt returns the sums that a closed table had at a stamp, for reading. It changes no file.
func (s *Store) OpenAt(id record.VolumeID, stamp Stamp) (*Table, error) {
	return s.openBetween(id, stamp, stamp)
}

// OpenLatest is like OpenAt, but returns the newest sums.
func (s *Store) OpenLatest(id record.VolumeID, least Stamp) (*Table, error) {
	return s.openBetween(id, least, ^Stamp(0))
}

// Replaced yields the runs of later, among the first n blocks, that have got the sum of another content since earlier.
func Replaced(earlier, later *Table, n int64) iter.Seq[Run] {
	return func(yield func(Run) bool) {
		for lo := int64(0); lo < n; lo += leafBlocks {
			hi := min(lo+leafBlocks, n)
			if earlier.Digest(lo, hi) == later.Digest(lo, hi) {
				continue
			}
			for old := range earlier.Runs(lo, hi) {
				for r := range later.Runs(old.Lo, old.Hi) {
					if r.Sum != old.Sum && r.Sum != Bad && r.Sum != None && !yield(r) {
						return
					}
				}
			}
		}
	}
}

func (s *Store) openBetween(id record.VolumeID, least, most Stamp) (*Table, error) {
	t := s.newTable(id, nil)
	file, err := s.files.Open(t.files.path(logSuffix))
	if err != nil {
		return nil, err
	}
	defer file.Close() // nothing was written
	end, err := t.replay(file, least, most)
	if err == nil && end.stamp > most {
		err = errors.New("the checksum log was rewritten after the last checkpoint")
	}
	if err != nil {
		t.release()
		return nil, err
	}
	return t, nil
}

func (s *Store) newTable(id record.VolumeID, logger *slog.Logger) *Table {
	t := &Table{files: &files{logger: logger}}
	t.files.home.Store(s)
	t.files.base.Store(s.baseOf(id))
	t.changedBytes.total = &s.changedBytes
	t.cachedBytes.total = &s.cachedBytes
	return t
}

func (s *Store) remember(t *Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = append(s.open, t)
}

func (s *Store) forget(t *Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = slices.DeleteFunc(s.open, func(o *Table) bool { return o == t })
}

// resume loads the log. After an error the table is empty.
func (t *Table) resume(least Stamp) error {
	f := t.files
	file, err := f.store().files.Open(f.path(logSuffix))
	if err != nil {
		return err
	}
	end, err := t.replay(file, least, ^Stamp(0))
	if err == nil { // a process that was killed in a fold may have renamed the log without syncing the directory
		err = f.store().files.SyncDir(f.store().dir)
	}
	if err != nil {
		t.release()
		return errors.Join(err, file.Close())
	}
	f.log = file
	f.end = end
	f.synced.Store(uint64(least)) // later frames may be only in the page cache
	f.logBytes.Store(end.Off - int64(len(t.regions))*refBytes)
	return nil
}

// begin replaces the files by those of a new table.
func (t *Table) begin(o *Options) {
	f := t.files
	f.end.stamp = o.Least
	t.since = []byte{}
	if !o.Blank {
		t.Set(Update{Hi: o.Blocks, Fill: None})
	}
	f.logging.Lock()
	defer f.logging.Unlock()
	if err := t.newLogLocked(); err != nil {
		f.failLocked(err)
	}
	_ = f.store().files.Remove(f.path(pagesSuffix)) // only to free space: nothing refers to its pages
}

// Rename durably gives the table's files another id.
func (t *Table) Rename(id record.VolumeID) {
	f := t.files
	if *f.store().baseOf(id) == f.path("") {
		return
	}
	s := f.store()
	t.patches.mu.Lock()
	defer t.patches.mu.Unlock()
	f.folding.Lock()
	defer f.folding.Unlock()
	t.Sync()
	f.logging.Lock()
	defer f.logging.Unlock()
	f.opening.Lock()
	defer f.opening.Unlock()
	old := *f.base.Swap(s.baseOf(id))
	err := s.files.Rename(old+pagesSuffix, f.path(pagesSuffix))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if len(t.patches.slots) > 0 {
		err = errors.Join(err, s.files.Rename(old+patchesSuffix, f.path(patchesSuffix)))
	}
	if f.log != nil {
		err = errors.Join(err, s.files.Rename(old+logSuffix, f.path(logSuffix)), s.files.SyncDir(s.dir))
	}
	if err != nil {
		f.failLocked(fmt.Errorf("rename %s: %w", old, err))
	}
}

// release drops all sums from memory.
func (t *Table) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.regions)
	t.changedBytes.add(-t.changedBytes.own.Load())
	t.cachedBytes.add(-t.cachedBytes.own.Load())
}

// Close closes the files. It does not sync. No call may be under way or follow.
func (t *Table) Close() {
	f := t.files
	f.store().forget(t)
	f.folding.Lock() // another table's checkpoint may be folding this one
	defer f.folding.Unlock()
	f.store().forget(t) // a Move may have switched meanwhile
	f.closed = true
	closeFiles(f.log, f.pages)
	t.release()
}

// pagesFile returns the open file with the table's pages. With create, it creates the file if it is missing.
func (f *files) pagesFile(create bool) (logfile.File, error) {
	f.opening.Lock()
	defer f.opening.Unlock()
	if f.pages != nil {
		return f.pages, nil
	}
	s := f.store()
	file, err := s.files.Open(f.path(pagesSuffix))
	if create && errors.Is(err, fs.ErrNotExist) {
		if err = s.files.MkdirAll(s.dir); err == nil {
			file, err = s.files.Create(f.path(pagesSuffix)) // the next fold's new log syncs the directory
		}
	}
	if err == nil {
		f.pages = file
	}
	return file, err
}

// Losses returns a counter that grows whenever the open table finds that it has lost sums, or cannot read them.
func (t *Table) Losses() int64 { return t.files.losses.Load() }

// lost counts a page of checksums that could not be read, and logs a warning for the first that is lost. It does nothing
// if err is nil.
func (f *files) lost(err error) {
	if err == nil {
		return
	}
	f.losses.Add(1)
	if !errors.Is(err, errOutage) && !f.damaged.Swap(true) {
		f.warn("some checksums are lost; the next scrub makes them anew", err)
	}
}

func (f *files) warn(msg string, err error) {
	if f.logger != nil {
		f.logger.Warn(msg, "err", err)
	}
}

// largest returns the open table that uses the most memory in the account that of selects, or nil.
func (s *Store) largest(of func(*Table) *account) (most *Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	bytes := int64(0)
	for _, t := range s.open {
		if n := of(t).own.Load(); n > bytes {
			most = t
			bytes = n
		}
	}
	return most
}

// evict keeps the cached pages within their bound. It frees a little more, so that it seldom has to search.
func (s *Store) evict() {
	bound := cachedMax / s.shrink
	if over := s.excess(bound, cachedOf); over > 0 {
		if t := s.largest(func(t *Table) *account { return &t.cachedBytes }); t != nil {
			t.dropCached(over + bound/32)
		}
	}
}

// overfull returns the table with the most unfolded changes, if the changes of all tables take more than factor times
// changedMax. Otherwise it returns nil.
func (s *Store) overfull(factor int64) *Table {
	if s.excess(factor*changedMax/s.shrink, changedOf) == 0 {
		return nil
	}
	return s.largest(func(t *Table) *account { return &t.changedBytes })
}

// forgetChanged frees the memory of the unfolded changes, by setting the sums of every changed region to None. That
// includes any blocks beyond the volume's end.
func (t *Table) forgetChanged() {
	t.mu.RLock()
	var updates []Update
	for i := range int64(len(t.regions)) {
		if t.regions[i].changed != nil {
			updates = append(updates, Update{Lo: i * regionBlocks, Hi: (i + 1) * regionBlocks, Fill: None})
		}
	}
	t.mu.RUnlock()
	t.Set(updates...)
}

// Remove durably deletes a table that is not open.
func (s *Store) Remove(id record.VolumeID) error {
	for _, suffix := range []string{logSuffix, pagesSuffix, patchesSuffix, logSuffix + atomicfile.TempSuffix} {
		err := s.files.Remove(*s.baseOf(id) + suffix)
		if err == nil && suffix == logSuffix {
			err = s.files.SyncDir(s.dir)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// Sweep deletes the files of all volumes for which keep is false.
func (s *Store) Sweep(keep func(record.VolumeID) bool) error {
	names, err := s.files.List(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		base, _, _ := strings.Cut(name, ".")
		id, bad := hex.DecodeString(base)
		if bad == nil && len(id) == len(record.VolumeID{}) && !keep(record.VolumeID(id)) {
			err = errors.Join(err, s.Remove(record.VolumeID(id)))
		}
	}
	return err
}
