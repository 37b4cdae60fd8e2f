package scrub

import "time"

// The package's limits, each with the behavior when it is reached.
const (
	// pieceBytes is how much is read, fetched or overwritten at a time. windowBytes bounds one step of a scrub.
	pieceBytes  = 1 << 20
	windowBytes = 8 << 20

	// fetchWait bounds a peer's answer to a fetch; then the repair continues without it.
	fetchWait = 2 * time.Second
	// readerWait and applierWait bound a repair while a copy in sync has not answered; it is asked again after
	// retryPause. A client's read then starts over until the I/O timeout. The applier continues without the old content.
	readerWait  = 10 * time.Second
	applierWait = 4 * time.Second
	retryPause  = 50 * time.Millisecond
	// relapsesMax is how often a block that is still damaged after its repair is written again; then the copy fails.
	relapsesMax = 2
	// mendsMax bounds a volume's concurrent repairs for readers; further ones wait.
	mendsMax = 4
	// lagMax bounds the records that are read to bring an answer to our number. An older answer does not count.
	lagMax = 8192

	// stepWait bounds a copy's answer in a scrub, which then continues without it. reachWait is the part that the copy
	// may spend catching up.
	stepWait  = 2 * time.Minute
	reachWait = 5 * time.Second
	// stepTries bounds the attempts at a window whose differing blocks clients keep writing, or whose copies are
	// changing their epoch, stepPause apart. The next scrub covers what is left.
	stepTries = 10
	stepPause = 200 * time.Millisecond
	// fetchesMax and stepsMax bound a volume's requests from peers. Further ones are refused, and repeated.
	fetchesMax = 32
	stepsMax   = 16

	// extentsMax bounds each stored set of extents; beyond it the smallest gaps are closed. listMax bounds the lists in
	// reports, whose byte counts are not limited.
	extentsMax = 256
	listMax    = 64

	// probes is the number of places at which a starting copy looks for blocks without sums.
	probes = 16
	// saveEvery is how often a scrub stores its position.
	saveEvery = 30 * time.Second
	// noteEvery is the least time between two events of one kind; the next one has the sum.
	noteEvery = time.Minute
	// retryEvery is how often lost and undecided blocks are examined again; lost ones every retrySoon while the volume
	// is written or a copy has returned. More than retryBytes of undecided blocks wait for the next scrub.
	retryEvery = time.Minute
	retrySoon  = 2 * time.Second
	retryBytes = 64 << 20
	// A rotting copy tells the master every tellEvery, and the master believes it for toldFor.
	tellEvery = 10 * time.Second
	toldFor   = 10 * time.Minute
	// vettedFor is how long a scrub allows planned moves of a volume with unchecked blocks.
	vettedFor = time.Hour
)
