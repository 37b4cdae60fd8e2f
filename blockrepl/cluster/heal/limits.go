package heal

import "time"

// Defaults of the operator's options.
const (
	DefaultAfter           = time.Hour // heal_after of a volume whose servers were chosen automatically
	DefaultMovesPerServer  = 2
	DefaultMovesPerCluster = 16
)

const (
	// outageWindow is the time within which servers that go away count as one outage. After an outage, the servers that
	// are still away get the same time again to return.
	outageWindow = 10 * time.Minute
	// failedGrace caps heal_after for a failed disk. It is not zero because a device may appear late at boot.
	failedGrace = 5 * time.Minute
	// sparedGrace caps heal_after if a volume has one copy because a resync waits for a snapshot. That wait may
	// never end, and a new copy on another server costs no snapshot.
	sparedGrace = 3 * time.Minute
	// patienceMax caps how long an absent member may make no progress, whether it is an old or a new one. Three
	// new members can fail in turn, and the volume still heals within ten minutes of heal_after. Only a longer
	// probation extends it.
	patienceMax = 3 * time.Minute
	// avoidTime is how long a master chooses a server only as a last resort, after a move to that server has failed.
	avoidTime = 10 * time.Minute
	// relapsesMax is how often an absent member may return and leave again before a return no longer counts as
	// progress.
	relapsesMax = 2
	// slowAfter is how long a connected member may catch up before the status names it.
	slowAfter = 10 * time.Minute
	// saveEveryMax caps the interval at which the durations of ongoing absences are saved, and so how much of them a
	// crash loses. The interval is an eighth of the uptime, so a server that crashes often loses little.
	saveEveryMax = time.Minute
	// probeFile is the file that tests whether the directories of the journal and the images are writable.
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
	// manyVolumes is the number of volumes above which a newly created volume triggers no round, and waits for the next
	// regular one.
	manyVolumes = 64
	// parallelMax bounds the concurrent handovers and cancellations; further ones wait for the next round.
	parallelMax = 16
)

// Times in multiples of peer_timeout.
const (
	askTimeouts       = 2  // the time that a peer may take to answer
	idleTimeouts      = 5  // the pause between rounds while no volume needs anything
	minGraceTimeouts  = 3  // the effective minimum of heal_after, so that a mass outage is recognized before healing starts
	leaseTimeouts     = 10 // how long a silent master keeps its slots; its successor requests them meanwhile
	warmTimeouts      = 2  // how long a new arbiter collects requests before it grants the first slot
	busyTimeouts      = 2  // the longest backoff while the suitable servers are busy
	retryTimeouts     = 30 // the longest backoff after other failures
	orphanTimeouts    = 8  // how long an evicted copy waits before it counts as orphaned
	inviteTimeouts    = 5  // the time that the chosen server may take to add the volume
	startupTimeouts   = 10 // how long after its start a server adopts the absences that its peers have counted
	firstLookTimeouts = 2  // how long a new master watches an absent member before it calls the member stalled
	activeParts       = 4  // a divisor: the rounds per peer_timeout while moves are due or under way
)
