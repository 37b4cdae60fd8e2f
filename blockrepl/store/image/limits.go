package image

import "time"

// Bounds of this package.
const (
	// stripes is the number of locks, and must equal the bits of stripeSet. stripeShift is log2 of a stripe's
	// size, 1 MiB. A 4 KiB read takes one lock and a 32 MiB read up to 33. Reads in other stripes do not wait
	// for an apply.
	stripes     = 64
	stripeShift = 20

	// groupBytes and groupChanges bound the changes that Apply writes while it holds its
	// stripes, and thus how long a read waits. A larger change is a group of its own.
	groupBytes   = 4 << 20
	groupChanges = 1024

	// iovMax is how many slices one pwritev takes (IOV_MAX of Linux).
	iovMax = 1024

	// writeMax is how much one system call writes, in bytes. Kernels with large
	// folios (ext4 since 6.16) keep a write in the page cache in folios of up to its
	// size, and every later 4 KiB write into one walks all its blocks: 32 such writes took 80–150 µs after writes of 1
	// MiB, 21–40 µs after writes of 64 KiB.
	writeMax = 64 << 10
	// writeWide replaces writeMax on file systems without that cost.
	writeWide = 1 << 20

	// scatterLeast is the minimum number of runs that is worth an io_submit, and scatterMax the maximum for one call.
	// queuesMax bounds the images that make such a call at the same time; the others write run by run.
	scatterLeast = 4
	scatterMax   = 128
	queuesMax    = 4

	// writeBackLeast is the smallest write, in bytes, whose writeback starts at once. That shortens the image's
	// next fsync, and so the delay of the client writes that wait for it. Smaller writes would constantly
	// collide with the journal's fsyncs.
	writeBackLeast = 256 << 10

	// zeroByWriting is the length below which zeroes are written instead of requested with fallocate, in bytes.
	// A copy into the page cache costs less than a file system transaction.
	zeroByWriting = 64 << 10

	// zeroBuffer is how many zeroes are written at once, in bytes.
	zeroBuffer = 1 << 20

	// zeroStep is how much of a device, or of a file that cannot punch holes, is zeroed between two checks of
	// the context, in bytes.
	zeroStep = 256 << 20

	// readNowMax is the largest read that ReadNow tries, in bytes: more would
	// keep the caller's thread copying for too long.
	readNowMax = 256 << 10

	// scanBuffer is how much HashBlocks and IsZero read at once, in bytes, and thus how long they hold a stripe.
	scanBuffer = 1 << 20

	// extentMax bounds an extent of a walk, in bytes, and thus the sums that are looked up under a stripe.
	extentMax = 256 << 20

	// inspectorsMax bounds the reads that one Inspect has in flight at the disk.
	inspectorsMax = 16

	// blockMax bounds a block of HashBlocks, in bytes.
	blockMax = 32 << 20

	// holdersMax bounds the processes searched in /proc for an image's user. The search only improves an
	// error message.
	holdersMax = 20000

	// reflinkSpare is SpaceNeed.Spare where a file may share blocks by reflink, in bytes. It covers the numbered
	// records not yet applied.
	reflinkSpare = 64 << 20

	// reflinkBlock is the alignment of the offsets and lengths of reflinks, in bytes.
	reflinkBlock = 4096

	// unknownSpare is SpaceNeed.Spare where writes may take any amount, in bytes.
	unknownSpare = 1 << 60

	// holeChunk is the resolution of a holeMap, in bytes. The map takes 128 KiB of memory per TiB.
	holeChunk = 1 << 20

	// holeMapPatience bounds the time that Open spends on a holeMap. The unmapped rest counts as data.
	holeMapPatience = 2 * time.Second

	// unreadableMax is how many adjacent blocks fail one by one before only every such block is tried. Those between
	// count as unreadable, since a dead disk may take half a minute for each.
	unreadableMax = 16

	// folioMax is the most that the page cache reads or fails as a whole, in bytes.
	folioMax = 2 << 20

	// badKept is how long after the last failed read the bad blocks are left out of reads. Only a scrub or a repair asks
	// the disk for them meanwhile. Beyond badExtentsMax the known ones are forgotten.
	badKept       = 5 * time.Minute
	badExtentsMax = 256

	// recordMax is the largest record of ZFS, and searchMax the longest failed write in all of which the cause is
	// sought, in bytes.
	recordMax = 16 << 20
	searchMax = 64 << 20

	// rewritesMax bounds the tries of a write beside a bad block, before that is overwritten. A concurrent readahead may
	// put the unreadable folio back.
	rewritesMax = 2

	// edgesMax bounds the partly written blocks without a valid sum that are kept in memory, 4 KiB each.
	edgesMax = 16

	// suspectsMax bounds the blocks that are checked again at the end of a redo.
	suspectsMax = 1 << 16

	// sector is the alignment of sizes, in bytes.
	sector = 512
)
