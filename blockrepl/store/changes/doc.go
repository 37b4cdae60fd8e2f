// Package changes keeps each volume's record of changes (changed-block tracking). It says which 4 KiB blocks have changed
// since a given journal record number, even after a crash, and long after the journal has dropped the records.
//
// A [Record] may list too many blocks, but never too few. If it cannot answer for a number, because tracking began
// later, a file is damaged or the disk was nearly full, it returns [ErrUnknown]. The package knows only numbers. The
// caller must check that a number belongs to this copy's history.
//
// An [Entry] holds an extent and the number of the last record that changed it, like a block's birth time in ZFS. So
// one Record serves any number of readers, and nobody ever clears it.
//
//	Note ──► entries in memory ──► log, appended by Sync ──► sorted runs ──► Merge
//
// The applier notes each record before the image changes, and a checkpoint syncs the log before its number is stored.
// A crash therefore loses only entries above the checkpoint, and the redo notes them again.
//
// A query reads the log, and the runs that have entries above its number. Two runs are merged only if the newer runs
// together are at least half as large as both. So the one run that a query reads partly in vain is never much larger
// than the answer, and the files stay within a few entries for each block that was ever written.
//
// # Format, version 1
//
// Each volume has a directory, named by its id in hexadecimal. Numbers are little-endian, and checksums are CRC-32C.
//
//	log      "BRCHANGE" | version u32 | frame with the list of runs | frames with entries
//	frame    checksum u32 | length of the rest u32 | origin u64 | through u64 | content
//	a run    number u64 | salt u64 | pages u64 | highest number of its entries u64
//
//	N.run    pages of 4 KiB, whose entries ascend and do not overlap
//	page     checksum u32 | length of the entries u16 | entries | zeroes
//
//	entry    first block, minus the end of the entry before, varint | blocks uvarint |
//	         number, minus that of the entry before, varint
//
// The last frame counts: the record has all changes of the records after origin, up to through. A frame's checksum
// covers the rest of the frame, and continues the checksum of the frame before, or that of the volume's id and the file's
// start. The log ends at the first frame that fails. A torn end is harmless. A log that ends below the checkpoint has
// lost more than that, and is discarded. A page's checksum also covers the volume's id, the run's number and salt, and the
// page's index, so that a misplaced page shows.
//
// The package has no goroutines, and keeps no file open between calls, except in a [View].
package changes
