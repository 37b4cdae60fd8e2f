package resync

import "time"

// Block is the number of bytes that one hash covers in a resync. When a block differs, it is sent without any 4 KiB
// pieces that hold only zeroes.
const Block = 64 << 10

// The package's limits, each with the behavior when it is reached.
const (
	// windowBytes is the range of one HashQuery, and inFlight the number of outstanding queries per copy. A
	// master accepts ranges up to queryMax.
	windowBytes = 4 << 20
	inFlight    = 6
	queryMax    = 8 << 20
	// copiesMax bounds a server's concurrent resyncs; further ones wait. Otherwise memory on both ends would
	// grow with the number of volumes on a lost disk.
	copiesMax = 8
	// chunkBytes bounds one chunk of an answer, in bytes.
	chunkBytes = 1 << 20
	// syncBytes is the number of bytes copied between fsyncs. The copy runs on during an fsync, and blocks at
	// twice that amount.
	syncBytes = 64 << 20
	// extentsMax bounds the extents of one BlockQuery, since each may cost the master a seek.
	extentsMax = 256
	// holesMax bounds the number of holes in one plan of a resync, and mapBytes its bytes of data. The next plan
	// continues where either limit was reached.
	holesMax = 1 << 15
	mapBytes = 4 << 30
	// pageEntries bounds the entries of a ChangePage; the next query continues there.
	pageEntries = 1 << 15
	// longChange is the length, in bytes, from which a resync first asks the master for the holes within a changed
	// extent.
	longChange = 64 << 20
	// changesPause is the time before a ChangeQuery is repeated that the master has not answered.
	changesPause = 200 * time.Millisecond
	// probes is the number of blocks, spread over the image, whose checksums are verified to detect an image that was
	// swapped during a resync.
	probes = 16
	// clearStep bounds the bytes that one operation turns into a hole, so that a resync can be canceled in between.
	clearStep = 256 << 20
	// uncheckedMax bounds the extents that one answer reports as unverified, because each costs the peer an fsync. If
	// there are more, neighbors are merged, and the gaps between them count as unverified too.
	uncheckedMax = 4
	// narrowBlock is the granularity of reported read errors, in bytes. It is a page, because a smaller write
	// would have to read the rest.
	narrowBlock = 4096

	// askAgain is how long an answer may take before the query is sent again.
	askAgain = 20 * time.Second
	// answersMax bounds the HashQueries queued at the master. Further ones are dropped, and the peer resends
	// them.
	answersMax = 16
	// answerers is the number of queries that a volume answers at once, so that its disk has several reads queued.
	answerers = 3

	// helperWait is how long a helping slave may take to answer a resync query. After that the query goes to the
	// master, and the slave is not asked again.
	helperWait = 2 * time.Second
	// A helper is asked enlistTries times, enlistPause apart, whether its image is new enough.
	enlistTries = 10
	enlistPause = 100 * time.Millisecond

	// blankStep is the number of bytes that LookBlank reads at a time.
	blankStep = 4 << 20

	// repairTries bounds the rounds of asking all peers for a damaged record, repairPause apart; after that
	// the volume fails on this server. fetchTimeout bounds one peer's response.
	repairTries  = 10
	repairPause  = 500 * time.Millisecond
	fetchTimeout = 2 * time.Second
	// repairRunMax bounds a run of consecutive damaged records: half a megabyte of the smallest ones. A
	// longer run cannot be repaired, and the volume fails.
	repairRunMax = 4096
	// borrowedAtOnce bounds the records requested from a peer at once. Each may be 32 MiB.
	borrowedAtOnce = 16
)
