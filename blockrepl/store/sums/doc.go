// Package sums keeps a checksum for each 4 KiB block of an image, in files beside it. Package image computes and
// checks them; this package stores them.
//
// A [Table] returns the sum that was last set, or [None] if its files have lost it. It never returns an older
// one, and never an error. A power cut may lose the changes since the last Sync, from some change on. While the disk
// fails reads, their sums are None too, but they are given up only after 30 seconds.
//
//	Set ──► changes in memory ──► log, appended; synced by Sync
//	                │
//	                └── fold, rarely and in ascending order ──► pages ──► cache ──► Get
//
// A table that every checkpoint synced would double the bytes to disk under random writes, since each write
// dirties a page of its own. The log takes about 10 bytes a write. All tables of a [Store] share 64 MiB for
// changes and 64 MiB for cached pages.
//
// # Format, version 1
//
// Numbers are little-endian, and checksums are CRC-32C. ID is the volume's id in hexadecimal.
//
//	ID.changes  "BRSUMLOG" | version u32 | frame with the root | frames with updates
//	frame       checksum u32 | length u32 | stamp u64 | payload
//	root        a ref for each region of 2 GiB; all later blocks are Zero
//	update      first block uvarint | 2 × blocks + fill uvarint | one sum u32 if fill, else one a block
//	ref         place u32 | checksum u32 of the page; place: 0 all Zero, 1 all None, 2 and 3 the page's slot
//
//	ID.sums     for each region, two slots of 513 pages of 4 KiB: the region's page, then its leaves'; sparse
//	region      512 refs
//	leaf        1024 sums u32
//
//	ID.patches  slots of 12 KiB, each with a [Patch]; the file exists only while a damaged block is written in part
//	slot        "BRPATCH1" | block u64 | seal u32 | before u32 | written 512 | data 4096 | found 4096
//	seal        the upper half of SplitMix64's finalizer of (block + XXH3-64 of the fields after the seal), at least 4
//
// A frame's checksum covers the rest of it, and continues that of the frame before or of the file's start. The
// log ends at the first frame that fails. A torn end is harmless. A log that lacks the [Stamp] of the last
// checkpoint has lost more than that, and is discarded.
//
// A fold writes each page to the slot that is not in use, and ends by replacing the log. A page's checksum is in
// its parent, so a lost or misplaced write of a page shows too.
//
// The package has no goroutines.
package sums
