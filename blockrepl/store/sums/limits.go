package sums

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

	// changedMax and cachedMax bound the memory of all tables of a Store, in bytes: for changes that are only
	// in the logs, and for pages that were read. Beyond the first a checkpoint folds the table that has the
	// most, and beyond twice as much a writer does. Beyond the second, pages are dropped.
	changedMax = 64 << 20
	cachedMax  = 64 << 20

	// logLeast and logMost bound the length at which a log is folded, in bytes, and so the time that Open
	// takes. Between them it is what the fold would write.
	logLeast = 1 << 20
	logMost  = 32 << 20

	// Changes of more than pendingLeast bytes are appended without a sync, so that they outlive a killed process:
	// a resync would fetch their blocks again. A writer waits for a log that is being synced only beyond pendingMax.
	pendingLeast = 256
	pendingMax   = 256 << 10

	// foldSyncBytes is how much a fold writes between two syncs, so that the journal's syncs never queue behind
	// a whole table.
	foldSyncBytes = 32 << 20

	// retrySyncs is how many calls of Sync pass before a table whose files failed tries them again.
	retrySyncs = 8
)
