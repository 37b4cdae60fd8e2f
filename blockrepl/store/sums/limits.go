package sums

import "time"

// Bounds of this package.
const (
	// pageBytes is the size of a page of the table's file. A leaf's page holds the sums of leafBlocks (4 MiB of
	// the volume), and a region's page the references to regionLeaves (2 GiB).
	pageBytes    = 4096
	leafBlocks   = pageBytes / 4
	regionLeaves = pageBytes / refBytes
	regionBlocks = regionLeaves * leafBlocks

	// blocksMax is the number of blocks that can have a sum: those of 1 PiB. It bounds the root, which is
	// always in memory, at 24 bytes a region.
	blocksMax = 1 << 38

	// fewMax is the most sums that a leaf keeps as a list. With more it takes a page of memory.
	fewMax = 128

	// changedMax and cachedMax bound the memory of all tables of a server, in bytes. changedMax is for changes that are
	// only in the logs. Above it, a checkpoint folds the table with the most changes, and above twice as much a writer
	// does. cachedMax is for pages that were read. Above it, pages are dropped.
	changedMax = 64 << 20
	cachedMax  = 64 << 20

	// logLeast and logMost bound the length in bytes at which a log is folded into the table's pages, and so the time
	// that Open takes. Between these bounds, a log is folded once it is longer than what the fold would write.
	logLeast = 1 << 20
	logMost  = 32 << 20

	// Once the pending changes exceed pendingLeast bytes, they are appended to the log without a sync, so that they
	// outlive a killed process. A resync would otherwise fetch their blocks again. If the log is being synced, a writer
	// waits for it only once the pending changes exceed pendingMax.
	pendingLeast = 256
	pendingMax   = 256 << 10

	// foldSyncBytes is how much a fold writes between two syncs, so that the journal's syncs never queue behind
	// a whole table.
	foldSyncBytes = 32 << 20

	// retrySyncs is how many checkpoints (calls of Tidy) pass before a table whose files have failed tries to write
	// them again.
	retrySyncs = 8

	// outageMax is how long reads must fail before their sums count as lost. An image gives its disk the same time. A caller
	// that waits reads again after each rereadPause.
	outageMax   = 30 * time.Second
	rereadPause = time.Second
)
