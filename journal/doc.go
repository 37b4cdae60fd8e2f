// Package journal keeps the records of all volumes of one disk, durable and in order, in one pebble database,
// and the payloads of large records and all packed records in files beside it.
//
// # Promise
//
// Once Pending.Wait returns nil, the batch and all earlier writes to the same log survive a crash of the
// process or the machine. After a crash a log ends at a written record, never before the last one waited for,
// and each Batch is present in full or not at all (but see Batch for exceptions). A damaged record is never
// returned: the error names its number. The first failed sync is final: nothing succeeds until the journal is
// reopened.
//
// # What it does not promise
//
// The journal never guesses. A flipped bit near the end of a database that was not closed looks like the torn
// tail of a crash, and pebble drops the rest. The journal cannot detect that; the caller must remember the last
// number elsewhere (peers, a high-water mark in another file) and compare it with Log.Last. A full disk is refused with
// ErrNoSpace before pebble runs into it, unless another writer fills it after the ballast is gone.
//
// # Shapes
//
//	Journal ── one database, one directory, one process
//	  └ Log ── one volume: begin Pos │ First … Last │ segments │ meta │ quarantines
//
// Write applies a Batch to the log and returns a Pending. Several may be outstanding, and one sync covers
// them all. Batches become durable in the order of the Write calls.
//
// # Keys and values
//
// All integers in keys are big-endian, so that keys sort numerically.
//
//	'f'                                  "blockrepl journal 1", 2, 3 or 4: see Payload files, Packed files
//	'k' volume[16] file u32              the entry of a packed file, below
//	'l' volume[16]                       the log's state, below
//	'm' volume[16] key                   a meta value
//	'p' file u32                         the owner of a payload file, below
//	'q' volume[16] name                  a quarantine: JSON about the cut records, below
//	'r' volume[16] segment u32 number u64   offset u64 little-endian, then the record verbatim
//
// The offset is the total of record bytes written to this log, including this record. Subtracting two offsets
// yields the size of a range without an index.
//
// A log's numbers are divided into segments, so that a tail of any size can be set aside by writing a few bytes
// in one synced batch. A cut opens a new segment after the last kept number. The cut records stay under the old
// segment's keys, and are either listed in a quarantine or deleted:
//
//	segment 1   1 … 40│41 … 57   quarantine "3.a": segment 1, 41 … 57
//	segment 2         └41 … 60
//
// The log's state, little-endian:
//
//	 0  u8    version, 1; 2 while the log has packed files
//	 1  [3]   zero
//	 4  u32   highest segment ever used
//	 8  u64   begin number: records up to here are trimmed, or were never stored
//	16  u64   begin header sum
//	24  u64   begin offset
//	32  u32   number of segments, at least 1
//	36  …     each: u32 segment, u64 its first number; ascending
//	 …  u64   XXH3-64 of all before
//
// # Payload files
//
// A record whose stored payload has 128 KiB or more is stored verbatim in a payload file, starting at a 4 KiB
// boundary. The value of its key holds the offset, the header, the file's number (u32) and the block (u32),
// little-endian. This bypasses pebble, which would copy the payload four times.
//
//	payload.000007 │ record 812 ··│ record 813 ·····│ record 815 ··│ free │
//
// A file grows up to the size of a memtable and holds records of one segment. Once none of them is needed, it
// is reused from the start, or removed if no log has been busy for a minute. Its 'p' entry, little-endian:
//
//	 0  [16]  volume
//	16  u32   segment
//	20  u32   blocks in use
//	24  u64   number of the first record in it
//	32  u64   and of the last
//	40  u64   payloads up to this number were synced when this was written
//	48  u64   XXH3-64 of all before
//
// The file and the WAL are synced concurrently, so a crash may leave a header without its payload. Above the
// synced number, the log then ends before that record; below it, the record counts as damaged.
//
// A payload that an image may reflink (Batch.Lend, Log.Lend) is stored bare: without its header, so that it
// fills whole blocks. Bit 31 of its block number is set. A file that has lent a payload is removed, not reused.
//
// The first large record raises the format to "blockrepl journal 2", and the first bare one to "blockrepl journal 3".
// A program refuses a journal whose format it does not know.
//
// # Packed files
//
// Records that are kept long (Batch.Pack) have no keys. They lie verbatim and without gaps in files of one log, which
// are only appended to and grow to the size of a memtable. An index page follows each 128 records, and the last record
// of a full file:
//
//	payload.packed.000003 │ 128 records │ index │ 128 records │ index │ 5 records │
//
// The index has an entry for each record: u8 kind, u64 header sum, and as uvarints the stored length, the offset, the
// length and the attachment. A page ends with the XXH3-64 of its entries, seeded with the XXH3-64 of the volume XOR its
// first number. Pebble keeps one 'k' entry for a file, so its tables and compactions do not grow with the records:
//
//	 0  u64   number, u64 header sum and u64 offset of the record before the first
//	24  u64   number, u64 header sum and u64 offset of the last record
//	48  u32   number of index pages
//	52  …     each: u32 position in the file, u32 size
//	 …  …     the index entries of the records after the last page
//	 …  u64   XXH3-64 of all before
//
// A file is synced before its entry is written, and bytes after its last record are ignored. A log may have records
// with keys before its packed ones, but none after them. A trim removes whole files and punches a hole over the start
// of the next. The first packed record raises the format to "blockrepl journal 4".
// A copied log may have placeholders for damaged records (copydamage.go).
// A payload that begins at a block boundary may be a reflink (packreflink.go).
//
// # Trim
//
// Trim moves the begin position at once; keys are deleted by DeleteRange about every MiB while they are still in the
// memtable, so that the flush drops them and they reach the disk once, in the WAL. If the memtable would fill up before
// the next such trim, it is flushed at once, while it holds few records that are needed. Records flushed earlier are
// freed by Excise, after that position is durable. Records below it are ignored; those that a power cut brings
// back are removed when the log is opened. A flushed table holds either one volume's records or only small keys,
// so that freeing a range deletes whole files. A kept record is written twice (WAL and table), and one that is trimmed
// while still in the memtable only once. Only if many volumes share each flush, their small tables are merged, which
// writes a record a third time (tables.go).
//
// # Free space
//
// Besides pebble's files, the journal's directory holds:
//
//	BALLAST       reserved space (ballast.go)
//	old.N.log     logs that are kept for reuse (logfiles.go); removed by each start
//	payload.N     payload files (payloadfiles.go), of which up to three are kept for reuse
//	payload.packed.N  packed files (packs.go)
//
// When space gets short, the journal first frees the old logs and the unused parts of payload files, and sends
// large records through pebble. Next it frees trimmed data in tables and logs. It rejects writes at the reserve
// (SizesOf). If pebble runs out of space anyway, the ballast is deleted and the write retried once. The ballast
// is recreated once there is enough free space.
//
// # Failure
//
// The first failed call (a write, a sync, the creation of a file) freezes the files as a crash would leave them,
// and all later changes get ErrFailed; see failStop. Reads continue. Only a new Open makes the journal writable
// again.
//
// Close and Abandon release the disk of a failed or hung journal, and Released tells when. A call to the disk passes
// these layers:
//
//	failStop   hides errors from pebble
//	logFiles   reuses WAL files
//	inventory  knows which files should exist
//	gate       knows open files and running calls; Abandon shuts it
//	anchor     stays with the directory if that is unmounted, moved or deleted
//
// # Several journals
//
// The journals of a server share their memory through a Pool. A Copier copies a log from one to another.
//
// # Goroutines
//
// Open starts one goroutine, the janitor, which frees space and compacts. Close ends it and pebble's goroutines.
// Methods run in the caller's goroutine, except for the calls to the disk of an abandonable journal.
package journal
