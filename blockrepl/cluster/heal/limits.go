package heal

import "time"

// Defaults of the operator's options.
const (
	DefaultAfter           = time.Hour // heal_after of a volume whose servers were chosen automatically
	DefaultMovesPerServer  = 2
	DefaultMovesPerCluster = 16
)

const (
	// outageWindow is the time within which departures count as one outage. After an outage, stragglers get
	// as long to return.
	outageWindow = 10 * time.Minute
	// failedGrace caps heal_after for a failed disk. It is not zero because a device may appear late at boot.
	failedGrace = 5 * time.Minute
	// patienceMax caps how long an absent member may make no progress, whether it is an old or a new one. Three
	// new members can fail in turn, and the volume still heals within ten minutes of heal_after. Only a longer
	// probation extends it.
	patienceMax = 3 * time.Minute
	// avoidTime is how long a master takes a server last after a move to it has failed.
	avoidTime = 10 * time.Minute
	// relapsesMax is how often an absent member may return and leave again before its returns stop counting.
	relapsesMax = 2
	// slowAfter is how long a connected member may catch up before the status names it.
	slowAfter = 10 * time.Minute
	// saveEveryMax caps the interval at which running absences are saved, and so the time that a crash forgets.
	// The interval is an eighth of the uptime, so a server that crashes often forgets little.
	saveEveryMax = time.Minute
	// probeFile is the name of the test write beside the journal and the images.
	probeFile = ".probe"
	// reservationTime is how long a server holds space for a copy that has not begun.
	reservationTime = time.Minute
	// startTimeout bounds one attempt to start or cancel a move, or to hand over.
	startTimeout = 30 * time.Second
	// startTries bounds the servers that one attempt asks for space.
	startTries = 8
	// balanceTries bounds the attempts at a move of `server balance --move-copies`. After that its plan is out of date.
	balanceTries = 3
	// raceTries is how often a move may fail before it counts as failing. A single failure is usually a race with
	// another change.
	raceTries = 1
	// manyVolumes is the number of volumes above which a new one waits for the next regular round.
	manyVolumes = 64
	// parallelMax bounds the concurrent handovers and cancellations; further ones wait for the next round.
	parallelMax = 16
)

// Times in multiples of peer_timeout.
const (
	askTimeouts       = 2  // a peer may take to answer
	idleTimeouts      = 5  // between looks at volumes that need nothing
	minGraceTimeouts  = 3  // the effective minimum of heal_after: an outage must show in full first
	leaseTimeouts     = 10 // a silent master keeps its slots; its successor requests them meanwhile
	warmTimeouts      = 2  // an arbiter collects requests before its first grant
	busyTimeouts      = 2  // the longest backoff while the suitable servers are busy
	retryTimeouts     = 30 // the longest backoff after other failures
	orphanTimeouts    = 8  // how long an evicted copy waits before it counts as orphaned
	inviteTimeouts    = 5  // the chosen server may take to add the volume
	startupTimeouts   = 10 // a server adopts the absences that its peers have counted
	firstLookTimeouts = 2  // a new master watches an absent member before it calls it stalled
	activeParts       = 4  // looks per peer_timeout while moves are due or under way
)
