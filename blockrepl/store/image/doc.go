// Package image is the backing file or block device of a volume: the bytes that
// clients read.
//
// A read returns the state after some prefix of the applied changes: never half of a change, and never change
// n+1 without n. Zeroed and trimmed extents read as zeroes on any backing store. No other program that takes
// locks has the file open. After a failed write or fsync, nothing more is read, written or synced. A power cut
// may lose changes that Sync has not covered, so the caller must apply those again.
//
//	Apply   one caller, changes in order ──┐ exclusive on the stripes of a group
//	ReadAt  any number ────────────────────┤ shared on the stripes of the read
//	ReadNow any number, never waits ───────┤
//	Extents, HashBlocks, IsZero ───────────┘
//	Sync    beside all of them
//
// # Stripes
//
// Offset o belongs to stripe (o >> 20) mod 64, a read-write lock. Apply cuts its changes into groups, takes all
// stripes of a group, in ascending order, before the first byte is written, and releases them after the last. A
// read takes all of its own before the first byte. A read therefore sees all or nothing of each group that
// shares a stripe with it, and since groups are applied one by one, it sees a prefix. The locks are held over
// I/O: that is their purpose. Writes and reads go through the page cache, so that a group is mostly a copy in
// memory.
//
// # Below
//
// A regular file (sparse: holes are punched and found), a block device (opened
// exclusively; zeroed by the kernel's zero-out or by writing, never by discard
// alone), a [Thin] device (discarded, then read back), or any [File], which is how tests and the simulator cut
// its power.
//
// # Reflinks
//
// On XFS and btrfs a write whose bytes are already in another file (Change.From) takes over that file's blocks
// instead of being copied. It does so under the same stripes, is durable with the next Sync like any write, and
// is copied if the reflink fails. The bytes are then not in the image's page cache.
//
// The package has no goroutines.
package image
