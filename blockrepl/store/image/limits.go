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

	// scatterLeast is the fewest small writes for which one io_submit call is worthwhile, and scatterMax the most that
	// one call takes. queuesMax bounds the images that make such a call at the same time; the others use a system call
	// per write.
	scatterLeast = 4
	scatterMax   = 128
	queuesMax    = 4

	// writeBackLeast is the smallest write, in bytes, whose writeback starts at once. That shortens the image's
	// next fsync, and so the delay of the client writes that wait for it. Smaller writes would constantly
	// collide with the journal's fsyncs.
	writeBackLeast = 256 << 10

	// writeBackDepth is how many smaller writes WriteBackSome sends to the disk at once. Fewer than backlogLeast are
	// left to the fsync. At most backlogMax are remembered; further writes make the steps larger.
	writeBackDepth = 32
	backlogLeast   = 128
	backlogMax     = 8192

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

	// bypassLeast is the smallest read that may skip the page cache, in bytes. A read within streamBytes of the previous
	// one does not, because it gains from readahead. Nor does one in cacheEvery, so that hot data ends up in the cache.
	bypassLeast = 512 << 10
	streamBytes = 16 << 20
	cacheEvery  = 8
	// streamsMax bounds the interleaved sequential readers that keep their readahead. A further reader, or a random read,
	// displaces the one that has paused longest.
	streamsMax = 16

	// scanBuffer is how much HashBlocks and IsZero read at once, in bytes, and thus how long they hold a stripe.
	scanBuffer = 1 << 20

	// extentMax bounds the length of an extent that Data or Stored yields, in bytes, and thus how many checksums are
	// looked up under one stripe lock.
	extentMax = 256 << 20

	// inspectorsMax bounds the reads that one Inspect has in flight at the disk.
	inspectorsMax = 16

	// blockMax bounds a block of HashBlocks, in bytes.
	blockMax = 32 << 20

	// holdersMax bounds the processes searched in /proc for an image's user. The search only improves an
	// error message.
	holdersMax = 20000

	// reflinkSpare is the free space, in bytes, that overwrites may need (SpaceNeed.Spare) where a file may share
	// blocks by reflink. It covers the records that are in the journal but not yet applied.
	reflinkSpare = 64 << 20

	// reflinkBlock is the alignment of the offsets and lengths of reflinks, in bytes.
	reflinkBlock = 4096

	// unknownSpare is the value of SpaceNeed.Spare where overwrites may need any amount of free space, as on a
	// copy-on-write file system.
	unknownSpare = 1 << 60

	// holeChunk is the resolution of a holeMap, in bytes. The map takes 128 KiB of memory per TiB.
	holeChunk = 1 << 20

	// holeMapPatience bounds the time that Open spends on a holeMap. The unmapped rest counts as data.
	holeMapPatience = 2 * time.Second

	// unreadableMax is how many adjacent blocks may fail to read before only one block in every unreadableMax is tried.
	// The skipped blocks count as unreadable, because a dead disk may take half a minute for each.
	unreadableMax = 16

	// An unreadable block is read again after each rereadPause. It is a bad sector once the disk has read other blocks, in
	// otherPlaces parts of the image, through sectorTries such pauses in a row. After outageTries, the image fails if
	// those reads fail too; if it has no other data to read, the block is bad. A change that new read errors have
	// interrupted interruptionsMax times fails the image as well.
	rereadPause      = time.Second
	sectorTries      = 3
	outageTries      = 30
	otherPlaces      = 16
	interruptionsMax = 32

	// folioMax is the most that the page cache reads or fails as a whole, in bytes.
	folioMax = 2 << 20

	// badKept is how long unreadable blocks are remembered after the last failed read. Meanwhile reads skip them, and
	// only a scrub or a repair asks the disk for them. If there are badExtentsMax such extents, all are forgotten.
	badKept       = 5 * time.Minute
	badExtentsMax = 256

	// recordMax is the largest record size of ZFS, in bytes. After a failed write of up to searchMax bytes, its whole
	// range is searched for unreadable blocks; of a longer one, only the ends.
	recordMax = 16 << 20
	searchMax = 64 << 20

	// rewritesMax bounds the retries of a write that failed because of an unreadable block nearby, before that block is
	// overwritten. One retry may not suffice, because a concurrent readahead may put the unreadable folio back into the
	// page cache.
	rewritesMax = 2

	// edgesMax bounds the partly written blocks without a valid checksum that are kept in memory, 4 KiB each.
	edgesMax = 16

	// draftsMax bounds the blocks with a mismatching checksum that get a patch during crash recovery (a redo), of 9 KiB
	// each. Only a current copy can repair the others.
	draftsMax = 1024
	// previewMax bounds the blocks that ResolveDoubts holds in memory. Further blocks need another pass over the changes.
	previewMax = 8192

	// sector is the alignment of sizes, in bytes.
	sector = 512
)
