package journal

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	chunk "github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Journal is the database of one disk. Its methods may be called from any
// goroutine.
type Journal struct {
	o         Options
	fs        vfs.FS
	logger    *logger
	readOnly  bool
	lock      *pebble.Lock
	db        any  // a *pebble.DB; see dbOf
	creating  bool // the journal is being created, and its marker file exists; set only until Open returns
	space     space
	ballast   *ballast
	files     *logFiles
	inventory *inventory
	gate      *gate
	anchor    *anchor // nil unless the files are the operating system's
	fileBytes int64   // the size of a full payload file or packed file
	payloads  payloads
	packs     packs
	stop      *failStop // the same object as fs, with its concrete type

	// apply serializes the commits to pebble. It also keeps callers out of pebble after a panic in the commit path,
	// because such a panic leaves pebble's own lock held.
	apply   sync.Mutex
	crashed atomic.Bool // pebble panicked, or reported a fatal error
	failure atomic.Pointer[error]
	failed  chan struct{} // closed once failure is set

	abandon   sync.Once
	givenUp   atomic.Bool   // set by Abandon before it fails the journal
	abandoned chan struct{} // closed by Abandon

	users  users
	closed atomic.Bool
	mu     sync.Mutex // guards logs; no I/O under it except opening a log
	logs   map[record.VolumeID]*Log

	janitor janitor
}

// dbOf returns the journal's database.
//
// No field or method that a Journal or a Log leads to names pebble's DB, Batch or Options. Otherwise Go compiles all of
// pebble's generic code again for each package that uses the journal, even indirectly, which takes a second each time.
func dbOf(j *Journal) *pebble.DB { return j.db.(*pebble.DB) }

// Open opens the journal in o.Dir for this process alone, and creates it if there is none. It returns ErrLocked if
// another process has it open, and ErrFormat if the directory holds something else.
func Open(o Options) (*Journal, error) { return open(o, false) }

// OpenReadOnly opens a stopped server's journal for inspection. It writes nothing, not even recovery's
// cleanup. It returns fs.ErrNotExist where Open would create a journal.
func OpenReadOnly(o Options) (*Journal, error) { return open(o, true) }

func open(o Options, readOnly bool) (*Journal, error) {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	fileBytes, ballastBytes := o.fitSizes(SizesOf(totalBytes(o.FS, o.Dir)))
	j := &Journal{
		o: o, readOnly: readOnly, fileBytes: fileBytes,
		logger: &logger{log: o.Logger, fatal: o.Fatal},
		logs:   map[record.VolumeID]*Log{},
		failed: make(chan struct{}), abandoned: make(chan struct{}),
	}
	if o.FS == vfs.Default {
		j.anchor = &anchor{FS: o.FS, dir: filepath.Clean(o.Dir)}
		o.FS = j.anchor
	}
	j.gate = newGate(o.FS, o.Abandonable)
	j.inventory = &inventory{FS: j.gate}
	j.inventory.take(o.Dir)
	j.o.FS = j.inventory
	if err := j.start(ballastBytes); err != nil {
		return nil, errors.Join(err, j.releaseDisk())
	}
	return j, nil
}

// start opens the database and starts the janitor.
func (j *Journal) start(ballastBytes int64) error {
	o := &j.o
	j.ballast = &ballast{fs: o.FS, dir: o.Dir, want: ballastBytes, log: o.Logger}
	j.files = newLogFiles(o.FS, o.Dir, j.space.short.Load)
	j.files.ahead = o.logAhead
	j.files.onlyState = j.storesOnlyState
	disk := newFailStop(vfs.OnDiskFull(j.files, j.diskFull), j.fail)
	j.fs = disk
	j.stop = disk
	j.payloads.init(j)
	j.packs.init(j)
	j.janitor.init() // before openDB, because pebble flushes while it opens
	j.space.init(&j.o)
	j.space.quota = &j.gate.overQuota
	j.space.ballast, j.space.logged, j.space.work = j.ballast, j.files.logged.Load, j.janitor.wake
	if err := j.openDB(); err != nil {
		return fmt.Errorf("open journal %s: %w", o.Dir, j.lacksSpace(err))
	}
	err := j.checkFormat()
	if err == nil {
		err = j.findPayloads()
	}
	if err == nil {
		err = j.findPacks()
	}
	if err == nil {
		err = j.endCreation()
	}
	if err == nil {
		err = j.Err()
	}
	if err != nil {
		closing := j.closeDB()
		if err = j.lacksSpace(err); errors.Is(err, ErrNoSpace) {
			closing = nil // the error from closing would only repeat err
		}
		return errors.Join(fmt.Errorf("open journal %s: %w", o.Dir, err), closing)
	}
	disk.opened.Store(true)
	if o.Abandonable && o.Fatal == nil {
		j.logger.contain.Store(new(j.crash))
	}
	if !j.readOnly {
		j.janitor.start(j)
	}
	return nil
}

// openDir makes the directory if it may, and binds the journal to it.
func (j *Journal) openDir() error {
	if !j.readOnly && !j.o.MustExist {
		if err := errors.Join(makeDir(j.fs, j.o.Dir), j.Err()); err != nil {
			return err
		}
	}
	if j.anchor != nil {
		if err := j.anchor.attach(j.o.Abandonable); err != nil {
			return err
		}
	}
	if j.o.MustExist {
		return j.wasCreated()
	}
	return nil
}

func (j *Journal) openDB() error {
	if err := j.openDir(); err != nil {
		return err
	}
	j.ballast.find()
	var err error
	j.lock, err = pebble.LockDirectory(j.o.Dir, j.fs)
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES) {
		return fmt.Errorf("%w: stop the server that runs on it: %w", ErrLocked, err)
	}
	if err != nil {
		return fmt.Errorf("lock directory: %w", err)
	}
	if !j.readOnly {
		err = j.beginCreation()
	} else {
		err = j.wasCreated()
	}
	if err == nil {
		err = j.checkManifest()
	}
	if err == nil && !j.readOnly {
		err = j.files.sweep()
	}
	if err == nil {
		err = j.openPebble()
	}
	if err != nil {
		return errors.Join(err, j.lock.Close())
	}
	return nil
}

// openPebble turns pebble's panics about a failing disk into errors. That is safe, because nothing has been
// acknowledged yet.
func (j *Journal) openPebble() (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = errors.Join(fmt.Errorf("open pebble: %v", r), j.Err())
		}
		if err != nil {
			leavePool(j.o.Pool)
		}
	}()
	o := pebbleOptions(j)
	o.Cache = joinPool(j.o.Pool)
	j.db, err = pebble.Open(j.o.Dir, o)
	if errors.Is(err, chunk.ErrInvalidChunk) || errors.Is(err, chunk.ErrZeroedChunk) {
		// The WAL is damaged in the middle. The data after the damage was acknowledged as durable, and is now
		// unreachable.
		return fmt.Errorf("the newest log in %s is damaged; put the data directory back, or start with an empty one: %w", j.o.Dir, err)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("open pebble: %w", err), j.Err())
	}
	return nil
}

// checkFormat returns ErrFormat unless the database names a format that this program knows. It writes the format's name
// into an empty database.
func (j *Journal) checkFormat() error {
	got, closer, err := dbOf(j).Get([]byte{keyFormat})
	if pebble.IsCorruptionError(err) {
		// Continue without the format's name, because states and records carry their own versions. The name is written
		// once, so it sits among old values in the oldest table.
		j.o.Logger.Error("the name of the journal's format is damaged; replace the disk and resync this server", "dir", j.o.Dir, "err", err)
		return nil
	}
	if err == nil {
		defer closer.Close()
		version := slices.Index(formatNames[:], string(got))
		if version < 1 {
			return fmt.Errorf("%w: the journal says %q, this program knows up to %q", ErrFormat, got, formatName4)
		}
		j.payloads.format.Store(int32(version))
		return nil
	}
	if !errors.Is(err, pebble.ErrNotFound) {
		return fmt.Errorf("read format: %w", err)
	}
	it, err := dbOf(j).NewIter(nil)
	if err != nil {
		return fmt.Errorf("read format: %w", err)
	}
	empty := !it.First()
	if err := it.Close(); err != nil {
		return fmt.Errorf("read format: %w", err)
	}
	if !empty || j.readOnly {
		return fmt.Errorf("%w: a database without our format's name", ErrFormat)
	}
	if err := dbOf(j).Set([]byte{keyFormat}, []byte(formatName), pebble.Sync); err != nil {
		return fmt.Errorf("write format: %w", err)
	}
	return nil
}

// pebbleEvents returns the listener for pebble's events. A flush wakes the janitor. Damage and errors are logged. Only
// an I/O error in a flush fails the journal.
func pebbleEvents(j *Journal) *pebble.EventListener {
	return &pebble.EventListener{
		FlushEnd: func(i pebble.FlushInfo) {
			if errors.Is(i.Err, syscall.EIO) { // a table cannot be read, and pebble would retry until all writes stall
				j.stop.fail(fmt.Errorf("flush: %w", i.Err))
			}
			j.janitor.flushed()
		},
		BackgroundError: func(err error) {
			if errors.Is(err, pebble.ErrCancelledCompaction) {
				return // Excise cancelled the compaction, and pebble tries again
			}
			if errors.Is(err, ErrClosed) {
				if isDone(j.Released()) {
					time.Sleep(closeWait) // runClose has given up on pebble, which would retry without a pause
				}
				return
			}
			if errors.Is(err, syscall.ENOSPC) {
				j.space.full()
			}
			j.logger.Errorf("in the background: %v", err)
		},
		DataCorruption: func(i pebble.DataCorruptionInfo) { j.logger.Errorf("%s", i) },
		WriteStallBegin: func(i pebble.WriteStallBeginInfo) {
			j.o.Logger.Debug("journal waits for its disk", "reason", i.Reason)
		},
	}
}

// Log returns a volume's log, opening or creating it if necessary; a new log reaches the disk with its first
// Write. It verifies the log's end. Damage that leaves the end known is listed by Log.Damage. If the end is
// unknown, Log returns a *CorruptError together with the log, which then supports only Meta, Quarantines,
// Salvage and a Write with Reset.
func (j *Journal) Log(v record.VolumeID) (*Log, error) {
	if err := j.users.enter(); err != nil {
		return nil, err
	}
	defer j.users.leave()
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.usable(); err != nil {
		return nil, err
	}
	if l, ok := j.logs[v]; ok {
		return l, l.broken()
	}
	l := &Log{j: j, v: v}
	if err := l.open(); err != nil {
		c, ok := errors.AsType[*CorruptError](err)
		if !ok {
			return nil, err
		}
		l.bad = c
	}
	j.logs[v] = l
	j.janitor.noteUse()
	return l, l.broken()
}

// Volumes lists the volumes that have a log on disk, in order of their ids. With ErrIncomplete, the list may lack some.
func (j *Journal) Volumes() ([]record.VolumeID, error) {
	var out []record.VolumeID
	err := j.scan([]byte{keyState}, func(k, _ []byte) error {
		if len(k) == volumeKeyLen {
			out = append(out, record.VolumeID(k[1:]))
		}
		return nil
	})
	if pebble.IsCorruptionError(err) {
		out, err = j.volumesByRecords(), fmt.Errorf("%w: %w", ErrIncomplete, err)
	}
	if err != nil {
		return out, fmt.Errorf("list volumes of journal %s: %w", j.o.Dir, err)
	}
	return out, nil
}

// Has reports whether Volumes lists v. It reads only that volume's state.
func (j *Journal) Has(v record.VolumeID) (has bool, err error) {
	err = j.scan(volumeKey(keyState, v), func(k, _ []byte) error {
		has = has || len(k) == volumeKeyLen
		return nil
	})
	if err != nil {
		return false, fmt.Errorf("look for volume %s in journal %s: %w", v, j.o.Dir, err)
	}
	return has, nil
}

// volumesByRecords lists volumes by their record keys. Volumes falls back on it when damage stops the iteration over
// the logs' states. Even damage to an obsolete value can stop that iteration.
func (j *Journal) volumesByRecords() (out []record.VolumeID) {
	if j.users.enter() != nil {
		return nil
	}
	defer j.users.leave()
	it, err := dbOf(j).NewIter(&pebble.IterOptions{LowerBound: []byte{keyRecord}, UpperBound: after([]byte{keyRecord})})
	if err != nil {
		return nil
	}
	defer it.Close() // ignore the error: nothing was written, and the caller already has an error to report
	for ok := it.First(); ok && len(it.Key()) == recordKeyLen; {
		v := record.VolumeID(it.Key()[1:])
		_, closer, err := dbOf(j).Get(volumeKey(keyState, v))
		if err == nil {
			err = closer.Close()
		}
		if !errors.Is(err, pebble.ErrNotFound) { // records without a state are leftovers of a dropped volume
			out = append(out, v)
		}
		ok = it.SeekGE(after(volumeKey(keyRecord, v)))
	}
	return out
}

// Free returns how many bytes ordinary writes may still add: the file system's free space minus the reserve. It
// reserves nothing, so the figure may be out of date at once.
func (j *Journal) Free() int64 {
	free, reserve := j.Space()
	return max(0, free-reserve)
}

// Space returns the file system's free bytes, and the reserve that ordinary writes may not use. A closed journal has
// no free bytes.
func (j *Journal) Space() (free, reserve int64) {
	if j.closed.Load() {
		return 0, j.space.reserve
	}
	return j.space.look(), j.space.reserve
}

// DiskBytes returns the database's size on disk, or 0 if it is closed.
func (j *Journal) DiskBytes() int64 {
	if j.crashed.Load() || j.users.enter() != nil {
		return 0
	}
	defer j.users.leave()
	return int64(dbOf(j).Metrics().DiskSpaceUsage()) + j.payloads.bytes() + j.packs.bytes()
}

// Err returns nil while the journal works. After the first failed write or sync, it wraps ErrFailed.
func (j *Journal) Err() error {
	if e := j.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// openLogs returns the open logs.
func (j *Journal) openLogs() []*Log {
	j.mu.Lock()
	defer j.mu.Unlock()
	return sortedLogs(j.logs)
}

func sortedLogs(logs map[record.VolumeID]*Log) []*Log {
	return slices.SortedFunc(maps.Values(logs), func(a, b *Log) int { return slices.Compare(a.v[:], b.v[:]) })
}

// usable returns ErrClosed after Close or Abandon, together with the journal's failure if it has one.
func (j *Journal) usable() error {
	if !j.closed.Load() {
		return nil
	}
	if err := j.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrClosed, err)
	}
	return ErrClosed
}

// value returns a copy of a key's value, or pebble.ErrNotFound.
func (j *Journal) value(key []byte) ([]byte, error) {
	if err := j.users.enter(); err != nil {
		return nil, err
	}
	defer j.users.leave()
	v, closer, err := dbOf(j).Get(key)
	if err != nil {
		return nil, err
	}
	return append([]byte{}, v...), closer.Close()
}

// scan calls fn for each key that begins with prefix. Key and value are valid
// during the call only.
func (j *Journal) scan(prefix []byte, fn func(k, v []byte) error) error {
	if err := j.users.enter(); err != nil {
		return err
	}
	defer j.users.leave()
	return j.scanInside(prefix, fn)
}

// scanInside is like scan, but does not register as a user. The caller must ensure that the database stays open.
func (j *Journal) scanInside(prefix []byte, fn func(k, v []byte) error) error {
	it, err := dbOf(j).NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: after(prefix)})
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err == nil {
			err = fn(it.Key(), v)
		}
		if err != nil {
			return errors.Join(err, it.Close())
		}
	}
	return errors.Join(it.Error(), it.Close())
}
