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
//	Sync    concurrently with all of them
//
// # Stripes
//
// Offset o belongs to stripe (o >> 20) mod 64, a read-write lock. Apply splits its changes into groups. It locks all
// stripes of a group, in ascending order, before it writes the first byte, and unlocks them after the last. A read
// likewise locks all of its stripes first. A read therefore sees all or nothing of each group that shares a stripe with
// it, and since groups are applied one by one, it sees a prefix. The locks are held over I/O: that is their purpose.
// Writes go through the page cache, so that a group is mostly a copy in memory. So do most reads; see bypass.go.
//
// # Sums
//
// After UseSums, each 4 KiB block has a sum (checksum) in a [sums.Table]. Apply computes it from the change's bytes.
// Every read checks whole blocks: ReadAt, ReadUnlessHole, ReadBefore, HashBlocks and IsZero return a
// [*DamageError] within an [*Error] for wrong and unreadable blocks, and the image keeps working. ReadNow returns
// false, so that ReadAt reports it. A hole that should hold data counts as data. A block is in one of three states:
//
//	with a sum      a read must match it; zeroes have the sum [sums.Zero], in a hole or not
//	without a sum   any bytes pass; a full overwrite, Repair or Adopt gives it one
//	known bad       every read fails, until all of it is written or repaired
//
// A partial write to a block checks the rest of the block first. If that is damaged, the block becomes known bad, Apply
// continues, and Options.OnDamage is called. A [sums.Patch] keeps the old sum and the written bytes, so that Restore can
// complete the block from an outdated image. The other calls are for scrubbing, repairs and clones:
//
//	Inspect           can read past the page cache; finds damage, and blocks without a sum
//	Sums, Digest      the stored sums, to compare copies that have applied the same changes
//	Repair            replaces whole blocks and their sums
//	Adopt             gives blocks without a sum the sums of their present bytes
//	Forget, MarkBad   remove the sums of blocks, or mark them as bad
//	ReadUnchecked     the bytes as they are
//	Copier            takes over another image's blocks and sums, for a clone
//
// The image remembers unreadable blocks, and reads around them past the page cache (unreadable.go). A write that fails
// because of such a block nearby is repeated, on ZFS after giving up the block's record (overwrite.go). Nothing is
// given up for a read error that passes, or that concerns the whole disk (outage.go).
//
// Sync covers the sums. After a crash they agree with the image only when the redo (the replay of the journal)
// is complete: see BeginRedo. A failure of the table's files is never an error of the image: the blocks lose their sums.
//
// # Holes
//
// Whatever copies an image walks over [Image.Data], and whatever checks one over [Image.Stored] (walk.go). Both find
// single blocks, and a hole of any length costs next to nothing.
//
// # Backing stores
//
// An image is stored in a sparse regular file, a block device, a [Thin] device or any [File]. A block device is opened
// exclusively, and zeroed by the kernel's zero-out or by writing, never by discard alone. A Thin is discarded and then
// read back. Tests and the simulator use a File to cut the power. After UseGuard, a caller can abandon a store that
// hangs.
//
// A [Mirror] replaces the backing store of an image that is in use.
//
// # Reflinks
//
// On XFS a write whose bytes are already in another file (Change.From) takes over that file's blocks
// instead of being copied. It does so under the same stripes, is durable with the next Sync like any write, and
// is copied if the reflink fails. The bytes are then not in the image's page cache.
//
// No goroutine of the package outlasts the call that has started it.
package image
