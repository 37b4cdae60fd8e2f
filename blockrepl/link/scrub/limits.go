package scrub

import "time"

// The package's limits, each with the behavior when it is reached.
const (
	// pieceBytes is how much is read, fetched or overwritten at a time. windowBytes bounds one step of a scrub.
	pieceBytes  = 1 << 20
	windowBytes = 8 << 20

	// fetchWait bounds a peer's answer to a fetch; then the repair continues without it.
	fetchWait = 2 * time.Second
	// readerWait and applierWait bound how long a repair waits for a copy in sync that does not answer; that copy is
	// asked again after retryPause. After readerWait, a client's read starts over, until the I/O timeout. After
	// applierWait, the applier continues without the block's old content.
	readerWait  = 10 * time.Second
	applierWait = 4 * time.Second
	retryPause  = 50 * time.Millisecond
	// relapsesMax is how often a block that is still damaged after its repair is written again; then the copy fails.
	relapsesMax = 2
	// outagesMax is how often a repair starts again after read errors that have passed; then its blocks wait for a retry.
	outagesMax = 2
	// mendsMax bounds a volume's concurrent repairs for readers; further ones wait.
	mendsMax = 4
	// lagMax bounds the journal records that are replayed on a peer's bytes to bring them to this copy's record number.
	// An answer that is further behind is ignored.
	lagMax = 8192

	// stepWait bounds the wait for a copy's answer in a scrub, which then continues without that copy. reachWait is how
	// much of that time the copy may spend applying records to catch up.
	stepWait  = 2 * time.Minute
	reachWait = 5 * time.Second
	// stepTries bounds the attempts at a window whose differing blocks clients keep writing, or whose copies are
	// changing their epoch, stepPause apart. The next scrub covers what is left.
	stepTries = 10
	stepPause = 200 * time.Millisecond
	// fetchesMax and stepsMax bound a volume's requests from peers. Further ones are refused, and repeated.
	fetchesMax = 32
	stepsMax   = 16

	// extentsMax bounds each stored set of extents; beyond it, the closest extents are merged. listMax bounds the
	// extents that a report lists; its byte counts still cover all of them.
	extentsMax = 256
	listMax    = 64

	// probes is the number of places at which a starting copy looks for blocks without sums.
	probes = 16
	// saveEvery is how often a scrub stores its position.
	saveEvery = 30 * time.Second
	// noteEvery is the least time between two events of one kind. The next event reports the total since the last.
	noteEvery = time.Minute
	// retryEvery is how often lost and undecided blocks are examined again. Lost blocks are retried every retrySoon
	// while the volume is written or when a copy has returned. If more than retryBytes are undecided, they wait for the
	// next scrub.
	retryEvery = time.Minute
	retrySoon  = 2 * time.Second
	retryBytes = 64 << 20
	// A copy whose disk keeps damaging blocks tells the master so every tellEvery. The master remembers each report for
	// toldFor.
	tellEvery = 10 * time.Second
	toldFor   = 10 * time.Minute
	// vettedFor is how long after a successful scrub a copy with unverified blocks may be the source of a planned move.
	vettedFor = time.Hour
)
