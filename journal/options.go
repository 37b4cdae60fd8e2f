package journal

import (
	"log/slog"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Options configures a journal.
type Options struct {
	Dir string // created when missing; not shared with anything else

	FS     vfs.FS       // nil: the operating system's
	Logger *slog.Logger // nil: nothing is logged

	// ReserveBytes of free space are withheld from ordinary writes, so that a full server can still store
	// state changes and peers' records, and pebble can flush. The ballast has the same size. 0 selects a size
	// for the file system (SizesOf). A negative value disables both, for tests.
	ReserveBytes int64

	// FreeBytes returns the free bytes of the directory's file system. If it is nil, the journal asks FS, and assumes
	// unlimited space if that fails.
	FreeBytes func() (int64, error)

	// Fatal is called when pebble cannot continue (it calls Fatalf or panics). It must not return; usually it
	// logs and exits. When it is nil or returns, the journal panics with *FatalError.
	Fatal func(error)

	// MemTableBytes is the size of pebble's memtable, in bytes; 0 selects a size for the file system. Small
	// ones make the simulator flush and rotate more often.
	MemTableBytes uint64

	// LargeBytes is the smallest stored payload that goes to a payload file instead of pebble; 0 means 128
	// KiB. A negative value disables payload files. The simulator uses small values to exercise them. Any
	// value but 0 also replaces LendBytes.
	LargeBytes int64

	// logAhead overrides the constant logAhead, in bytes, and makes WAL files in memory allocate ahead too. It is for
	// tests.
	logAhead int64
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
		MaxOpenFiles:      1000,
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
