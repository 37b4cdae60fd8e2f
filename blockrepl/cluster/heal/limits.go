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
	// targetGrace caps how long a move waits for a new member that is away, failed or full. The volume then
	// avoids that server for as long.
	targetGrace = 10 * time.Minute
	// reservationTime is how long a server holds room for a copy that has not begun.
	reservationTime = time.Minute
	// startTimeout bounds one attempt to start or cancel a move, or to hand over.
	startTimeout = 30 * time.Second
	// startTries bounds the servers that one attempt asks for room.
	startTries = 8
	// levelTries bounds the attempts at a move of `balance --copies`. After that its plan is out of date.
	levelTries = 3
	// raceTries is how often a move may fail before it counts as failing. A single failure is usually a race with
	// another change.
	raceTries = 1
	// parallelMax bounds the concurrent handovers and cancellations; further ones wait for the next round.
	parallelMax = 16
)

// Times in multiples of peer_timeout.
const (
	askTimeouts    = 2  // a peer may take to answer
	restTimeouts   = 5  // between looks at volumes that need nothing
	leastTimeouts  = 3  // the effective minimum of heal_after: an outage must show in full first
	leaseTimeouts  = 10 // a silent master keeps its slots; its successor claims them meanwhile
	warmTimeouts   = 2  // an arbiter collects claims before its first grant
	busyTimeouts   = 2  // the longest backoff while the suitable servers are busy
	retryTimeouts  = 30 // the longest backoff after other failures
	orphanTimeouts = 8  // the backoff of sweeps from which an evicted copy counts as orphaned
	activeParts    = 4  // looks per peer_timeout while moves are due or under way
)
