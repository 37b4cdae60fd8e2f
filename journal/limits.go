package journal

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Limits for callers. A call that exceeds one is refused.
const (
	// MetaKeyMax and MetaValueMax bound the key and the value of a volume's meta value (MetaOp), in bytes.
	MetaKeyMax   = 256
	MetaValueMax = 1 << 20

	// QuarantineNameMax bounds the name of a quarantine, in bytes.
	QuarantineNameMax = 64

	// BatchBytes is the largest Batch that is always atomic, even with both a cut or reset and meta, in bytes.
	// It is a quarter of pebble's memtable: a larger pebble batch wastes the rest of the current memtable.
	BatchBytes = memTableSize / 4

	// LendBytes is the smallest payload that Log.Lend lends, in bytes. A lent payload's file is not reused, and
	// an fsync of new blocks also commits the file system's log; for smaller writes that costs more than the reflink
	// saves. It also bounds the extents that reflinks leave in an image.
	LendBytes = 1 << 20

	// segmentsMax bounds the segments of a log and the ranges of a quarantine. Each cut (truncation) adds a segment,
	// which lasts until its records are trimmed. A cut that would exceed the limit is refused.
	segmentsMax = 4096
)

const (
	// memTableSize is pebble's MemTableSize, in bytes. Records trimmed before it fills never reach a table.
	memTableSize = 64 << 20

	// memTables is how many memtables may wait for their flush before writes
	// stall: memory is bounded by memTables × memTableSize.
	memTables = 3

	// cacheBytes is how much of its tables pebble keeps in memory, in bytes: enough for the index blocks that a
	// reader of old records revisits. Pebble charges its memtables, usually two, to the cache, so their size is
	// added; otherwise it would cache nothing.
	cacheBytes = 8 << 20

	// memTableShareLeast is the smallest share of a Pool's memtable, in bytes. It is reached with 16 journals.
	memTableShareLeast = 4 << 20

	// openTables bounds the tables that pebble keeps open for reading, in one journal or one Pool. Pebble raises a
	// smaller share to 64.
	openTables = 1000

	// A journal pins at most pinsMax files, with at most 1/pinsDivisor of the descriptors that the process may have.
	// Further files are lost at once if another program deletes them.
	pinsMax     = 16384
	pinsDivisor = 64
	// pinsShares bounds the pins of all journals together, as a multiple of one journal's bound.
	pinsShares = 4

	// parentsMax bounds the search for a parent of a deleted directory in which a nameless file can be created.
	parentsMax = 16

	// transferBytes is the largest read or write of an abandonable journal, in bytes. Larger ones are split.
	transferBytes = 1 << 20

	// closeWait is how long a failed database may take to close. Its files are then closed without it.
	closeWait = 10 * time.Second

	// idleAfter is how long a journal in a Pool must be unused before its janitor removes the old WAL files and stops
	// its timer. The spare payload files are gone by then.
	idleAfter = spareLife + 2*shrinkEvery

	// largestRecord is the size of the largest possible record, in bytes. A pebble batch must be able to hold it.
	largestRecord = record.HeaderSize + record.MaxPayload

	// batchKeptBytes is the largest batch whose memory is reused, in bytes.
	batchKeptBytes = 4 << 20

	// trimBytes is how many bytes of records Trim lets accumulate before it deletes them from pebble with one
	// DeleteRange.
	trimBytes = 1 << 20

	// A trim must delete at least 1/flushDivisor of a memtable to be worth an early flush (flushPays).
	flushDivisor = 16

	// leftoversMax bounds the key ranges of a log that are deleted, but not yet excised from pebble's tables. It is
	// also the number of flushes after which trimmed records are deleted and freed however few they are, because each
	// flush adds a table per active volume.
	leftoversMax = 64

	// compactEvery is the number of flushes between two compactions of the keys other than records, whose tables
	// overlap. Each compaction costs one early flush.
	compactEvery = 32

	// The janitor frees all tables of trimmed records, whatever their size, once there are unneededLeast of them
	// beyond the first unneededPerLog of each log. Freeing may force a flush, which adds a table to each log, so
	// without that allowance the janitor would free and flush for ever.
	unneededPerLog = 2
	unneededLeast  = 64

	// mergeLeast is the number of a log's small tables that are merged into one. A record is merged at most once.
	mergeLeast = 16

	// The janitor runs thinTables at most every thinEvery. After each run it pauses thinPauseFactor times as long as the run
	// took.
	thinEvery       = time.Second
	thinPauseFactor = 2
	// thinQuiet ends the janitor's pause after thinTables early, once pebble has not flushed for this long.
	thinQuiet = 2 * time.Second
	// thinRetry is the pause after a table could not be freed or merged, as when it is damaged.
	thinRetry = time.Minute

	// packWriteBytes is the size of the buffer for writes to a packed file, in bytes.
	packWriteBytes = 256 << 10

	// openTries bounds the attempts to open a packed file while the process has too many open files. They are
	// fullRetry apart, and the last one fails the journal.
	openTries = 100

	// tailRecords and tailBytes bound the check of a log's end when it is opened; Verify checks all records.
	tailRecords = 1024
	tailBytes   = 16 << 20

	// readBytesMax bounds one Read, in bytes, whatever the caller asks for.
	readBytesMax = 64 << 20

	// aheadMin and aheadMax bound Read's read-ahead, in bytes, and so the work wasted if fn stops early. The read-ahead
	// starts at aheadMin and doubles up to aheadMax.
	aheadMin = 64 << 10
	aheadMax = 1 << 20

	// reportMax bounds the damaged records that Verify and Log.Damage list.
	reportMax = 100

	// memTableLeast is the smallest memtable that a small file system gets, in bytes.
	memTableLeast = 8 << 20

	// slackBytes is pebble's overhead beyond logs and table data, in bytes: manifests, small keys, and the
	// tables' own keys and sums.
	slackBytes = 8 << 20

	// freeingBytes bounds the writes caused by the deletion of a range, in bytes.
	freeingBytes = 1 << 20

	// logAhead is how far a WAL file is allocated ahead of its end, in bytes. The next range is also filled with zeroes
	// if the previous range was synced at least logSyncs times. The zeroes double the bytes of a new file, which pays
	// only if they save that many commits of the file system's journal. A client with 32 writes of 4 KiB in flight causes
	// about 16 syncs, and one that waits for each write of 16 KiB about 64.
	logAhead = 1 << 20
	logSyncs = 48

	// When less than cleanBelow bytes are free beyond the reserve, the janitor frees garbage eagerly, at most once per
	// cleanEvery. That happens before the records that are kept for absent servers are dropped.
	cleanBelow = 192 << 20
	cleanEvery = time.Second

	// spaceEvery and spaceEveryBytes bound how stale the figure for free space may be when a write is admitted.
	spaceEvery      = 100 * time.Millisecond
	spaceEveryBytes = 4 << 20

	// largeBytes is the smallest stored payload that goes to a payload file, in bytes. Measured: at half this
	// size a file still saves a quarter of the CPU, but a lone writer of 64 KiB waits twice as long, because two
	// files must be synced instead of one.
	largeBytes = 128 << 10

	// payloadSpares is how many payload files are kept for reuse. payloadRetry is how long allocations pause
	// after one has failed.
	payloadSpares = 3
	payloadRetry  = 10 * time.Second

	// shrinkEvery is the interval at which unused space in payload files is freed. A log that fills 1/busyDivisor of a
	// file in that time counts as busy, and keeps its unused space.
	shrinkEvery = 5 * time.Second
	busyDivisor = 16

	// spareLife is how long the spare payload files are kept after the last log was busy. It outlasts the pauses of a
	// file system, which writes its dirty pages back every 30 seconds.
	spareLife = time.Minute

	// fullRetry is how long a flush waits after ENOSPC before it retries.
	fullRetry = 100 * time.Millisecond

	// logEvery is the shortest time between two logged errors of pebble. The errors in between are only counted.
	logEvery = time.Second
)
