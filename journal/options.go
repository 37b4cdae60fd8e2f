package journal

import (
	"cmp"
	"log/slog"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Options configures a journal.
type Options struct {
	Dir string // created when missing; not shared with anything else

	FS     vfs.FS       // nil: the operating system's
	Logger *slog.Logger // nil: nothing is logged

	// Pool makes the journal share memory with the others of that pool. With nil, it has its own.
	Pool *Pool

	// MustExist makes Open return fs.ErrNotExist, and create nothing, if Dir holds no journal.
	MustExist bool

	// Abandonable is for a journal whose disk the process must outlive. Abandon then frees the callers of a hung disk,
	// which costs a goroutine and a copy for each call to the disk. A fatal error of pebble only fails the journal,
	// unless Fatal is set. And the journal keeps its files open, so that it works on if they are deleted (see Missing).
	Abandonable bool

	// ReserveBytes of free space are withheld from ordinary writes, so that a full server can still store
	// state changes and peers' records, and pebble can flush. The ballast has the same size. 0 selects a size
	// for the file system (SizesOf). A negative value disables both, for tests.
	ReserveBytes int64

	// FreeBytes returns the free bytes of the directory's file system. If it is nil, the journal asks FS, and assumes
	// unlimited space if that fails.
	FreeBytes func() (int64, error)

	// Fatal is called when pebble cannot continue (it calls Fatalf or panics). It must not return; usually it
	// logs and exits. When it is nil or returns, the journal panics with *FatalError (but see Abandonable).
	Fatal func(error)

	// MemTableBytes is the size of pebble's memtable, in bytes; 0 selects a size for the file system. Small
	// ones make the simulator flush and rotate more often.
	MemTableBytes uint64

	// LargeBytes is the smallest stored payload that goes to a payload file instead of pebble; 0 means 128
	// KiB. A negative value disables payload files. The simulator uses small values to exercise them. Any
	// value but 0 also replaces LendBytes. A positive value is also the smallest payload that a packed file reflinks.
	LargeBytes int64

	// logAhead overrides the constant logAhead, in bytes, and makes WAL files in memory allocate ahead too. It is for
	// tests.
	logAhead int64
}

// fitSizes fills in the sizes that o leaves open, and reduces the memtable to the journal's share of its pool. It
// returns the sizes of a full payload file and of the ballast.
func (o *Options) fitSizes(defaults Sizes) (fileBytes, ballastBytes int64) {
	fileBytes = cmp.Or(int64(o.MemTableBytes), defaults.MemTable)
	memTable := fileBytes
	if o.Pool.shared() {
		memTable = min(memTable, o.Pool.share(memTableSize, memTableShareLeast))
	}
	o.MemTableBytes = uint64(memTable)
	if o.ReserveBytes != 0 {
		return fileBytes, max(0, o.ReserveBytes)
	}
	o.ReserveBytes = defaults.Reserve
	return fileBytes, min(defaults.Reserve, memTables*o.Pool.share(memTableSize, memTableLeast)+slackBytes)
}

// pebbleOptions overrides the defaults that do not suit a log of large values that are written once, rarely read
// and trimmed soon. Pebble's defaults cost 5 to 11 times the CPU of a plain file.
func pebbleOptions(j *Journal) *pebble.Options {
	o := &pebble.Options{
		FS:       j.fs,
		Lock:     j.lock,
		ReadOnly: j.readOnly,
		Logger:   j.logger,
		// This is FormatNewest of pebble v2.1.7. It is pinned, so that upgrading pebble does not migrate a
		// server's files.
		FormatMajorVersion: pebble.FormatValueSeparation,

		MemTableSize:                j.o.MemTableBytes,
		MemTableStopWritesThreshold: memTables,
		WALBytesPerSync:             1 << 20, // spread the writeback of large bursts
		BytesPerSync:                1 << 20,

		// Automatic compactions are off, because they would repeatedly copy the records kept for an absent server.
		// Tables of records do not overlap and are freed by Excise, and the janitor compacts the tables of all other
		// keys.
		DisableAutomaticCompactions: true,
		L0CompactionThreshold:       1 << 19,
		L0CompactionFileThreshold:   1 << 20,
		L0StopWritesThreshold:       1 << 20,
		FlushSplitBytes:             128 << 20,
		CompactionConcurrencyRange:  func() (int, int) { return 1, 1 },

		Cleaner:           newCleaner(pebble.ArchiveCleaner.Clean),
		CacheSize:         cacheBytes + 2*int64(j.o.MemTableBytes),
		MaxOpenFiles:      int(j.o.Pool.share(openTables, 1)),
		DisableTableStats: true,
		EventListener:     pebbleEvents(j),
	}
	o.TargetFileSizes[0] = 128 << 20
	for i := range o.Levels {
		// Keep blocks small. Damage to one then hides few records, and pebble's search for the flipped bit of a
		// bad block takes quadratic time.
		o.Levels[i].BlockSize = 8 << 10
	}
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
	o.Experimental.ReadSamplingMultiplier = -1 // no compactions caused by reads
	o.Experimental.SpanPolicyFunc = tableEnd
	if j.o.Pool.shared() {
		o.Experimental.FileCacheShards = 1 // a share is too small to be divided among many CPUs
		// The default scheduler wakes ten times a second to notice a changed limit of compactions. Ours is constant.
		o.Experimental.CompactionScheduler = pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()
	}
	return o
}

// tableEnd tells pebble where a table that begins at the key start must end: before the first record key, and after
// each volume's records. A table with only one volume's records is freed when they are trimmed; any other key in the
// table would keep the file alive.
func tableEnd(start []byte) (pebble.SpanPolicy, []byte, error) {
	if len(start) == 0 || start[0] < keyRecord {
		return pebble.SpanPolicy{}, []byte{keyRecord}, nil
	}
	return pebble.SpanPolicy{}, after(start[:min(len(start), volumeKeyLen)]), nil
}
