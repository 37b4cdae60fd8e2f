package journal

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// logFiles manages pebble's WAL files ("logs" in this file), which would otherwise use more of a small disk than all
// records. Pebble preallocates 70 MiB for each and keeps four old ones for reuse, because syncing overwritten blocks
// needs no file system journal commit. Here a log is allocated only slightly ahead of its end, or zero-filled if it is
// synced often, and old logs are kept only while there is enough free space.
type logFiles struct {
	vfs.FS
	onlyState func() bool // see Journal.storesOnlyState; may be nil
	dir       string
	tight     func() bool // reports whether disk space is short; then no old WAL files are kept
	ahead     int64       // Options.logAhead

	logged atomic.Int64 // bytes in the WAL files that pebble still needs

	mu   sync.Mutex
	live map[string]*logFile // the WAL files created since Open, by name
	old  []string            // obsolete WAL files that are kept for reuse
}

// oldPrefix begins the name of an obsolete WAL file that is kept for reuse.
const oldPrefix = "old."

func newLogFiles(fs vfs.FS, dir string, tight func() bool) *logFiles {
	return &logFiles{FS: fs, dir: dir, tight: tight, live: map[string]*logFile{}}
}

func isLog(name string) bool { return strings.HasSuffix(name, ".log") }

// sweep removes the obsolete WAL files that an earlier run kept for reuse.
func (l *logFiles) sweep() error {
	names, err := l.FS.List(l.dir)
	if err != nil {
		return fmt.Errorf("list directory: %w", err)
	}
	for _, n := range names {
		if strings.HasPrefix(n, oldPrefix) {
			if err := l.FS.Remove(l.FS.PathJoin(l.dir, n)); err != nil {
				return fmt.Errorf("remove an old log: %w", err)
			}
		}
	}
	return nil
}

// Create is part of vfs.FS. For a WAL file it reuses an obsolete one if it can. It need not sync the directory, because
// pebble does so before it writes to the WAL.
func (l *logFiles) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if !isLog(name) {
		return l.FS.Create(name, c)
	}
	var f vfs.File
	var err error
	allocated := int64(0)
	if old := l.takeOld(); old != "" {
		if f, err = l.FS.ReuseForWrite(old, name, c); err != nil {
			return nil, err
		}
		if i, err := f.Stat(); err == nil {
			allocated = i.Size()
		}
	} else if f, err = l.FS.Create(name, c); err != nil {
		return nil, err
	}
	file := &logFile{File: f, all: l, allocated: allocated}
	l.mu.Lock()
	l.live[name] = file
	l.mu.Unlock()
	return file, nil
}

func (l *logFiles) takeOld() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.old) == 0 {
		return ""
	}
	old := l.old[0]
	l.old = l.old[1:]
	return old
}

// Remove is part of vfs.FS. It keeps an obsolete WAL file for reuse, unless space is short.
func (l *logFiles) Remove(name string) error {
	if !isLog(name) {
		return l.FS.Remove(name)
	}
	l.mu.Lock()
	f := l.live[name]
	delete(l.live, name)
	keep := f != nil && len(l.old) < memTables && !l.tight()
	l.mu.Unlock()
	if f != nil {
		l.logged.Add(-f.size.Load())
	}
	if !keep {
		return l.FS.Remove(name)
	}
	old := l.FS.PathJoin(l.FS.PathDir(name), oldPrefix+l.FS.PathBase(name))
	if err := l.FS.Rename(name, old); err != nil {
		return err
	}
	l.mu.Lock()
	l.old = append(l.old, old)
	l.mu.Unlock()
	return nil
}

// drop removes the obsolete WAL files that were kept for reuse. If a removal fails, the next Open tries again.
func (l *logFiles) drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.old) == 0 {
		return
	}
	for _, name := range l.old {
		_ = l.FS.Remove(name)
	}
	l.old = nil
	_ = syncDir(l.FS, l.dir) // some file systems free the blocks only when the directory is synced
}

// logFile is one of pebble's WAL files. A single pebble goroutine writes it sequentially.
type logFile struct {
	vfs.File
	all       *logFiles
	size      atomic.Int64
	allocated int64
	syncs     atomic.Int32 // calls of SyncData since the last makeAhead
}

// Write is part of vfs.File.
func (f *logFile) Write(p []byte) (int, error) {
	if end := f.size.Load() + int64(len(p)); end > f.allocated && (f.Fd() != vfs.InvalidFd || f.all.ahead > 0) && f.all.allocatesAhead() {
		f.makeAhead(end)
	}
	n, err := f.File.Write(p)
	f.size.Add(int64(n))
	f.all.logged.Add(int64(n))
	if err != nil { // makeAhead has failed too, so repeat it with the write
		f.allocated = f.size.Load()
	}
	return n, err
}

func (l *logFiles) allocatesAhead() bool { return !l.tight() || l.onlyState != nil && l.onlyState() }

// makeAhead allocates space in the WAL file beyond the position end. It is an optimization, so it ignores errors.
//
// Each sync of allocated but unwritten blocks commits the file system's journal. Writing zeroes ahead pays that cost
// once. Pebble reads the zeroes as the end of the WAL, like the remains in a recycled WAL file.
func (f *logFile) makeAhead(end int64) {
	f.allocated = max(f.allocated, f.size.Load()) // the file may have grown without allocation while space was short
	to := end + cmp.Or(f.all.ahead, logAhead)
	if f.syncs.Swap(0) < logSyncs && f.allocated > 0 {
		_ = f.File.Preallocate(f.allocated, to-f.allocated)
		f.allocated = to
		return
	}
	for ; f.allocated < to; f.allocated += int64(len(logZeroes)) {
		_, _ = f.File.WriteAt(logZeroes, f.allocated)
	}
}

// SyncData is part of vfs.File.
func (f *logFile) SyncData() error {
	f.syncs.Add(1)
	return f.File.SyncData()
}

// logZeroes is the source of the zeroes that makeAhead writes. It must not be modified.
var logZeroes = make([]byte, 64<<10)

// Preallocate is part of vfs.File. It ignores pebble's request, because Write allocates space in smaller steps.
func (*logFile) Preallocate(int64, int64) error { return nil }

// cleaner removes pebble's obsolete files. It embeds ArchiveCleaner because pebble otherwise recycles old WAL files
// itself. T is an internal pebble type that cannot be named here.
type cleaner[T any] struct{ pebble.ArchiveCleaner }

func newCleaner[T any](func(pebble.ArchiveCleaner, vfs.FS, T, string) error) cleaner[T] {
	return cleaner[T]{}
}

// Clean is part of pebble.Cleaner.
func (cleaner[T]) Clean(fs vfs.FS, _ T, path string) error { return fs.Remove(path) }

// String returns the name for pebble's options file, which must be one that pebble knows.
func (cleaner[T]) String() string { return "delete" }
