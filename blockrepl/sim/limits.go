package sim

import "time"

// Bounds of the model. Times are virtual.
const (
	sectorBytes = 8
	sectorsMax  = 64 // of a volume, grown included

	// peerTimeout is replica.Config.PeerTimeout, in some schedules half of it to four
	// times as long. Shorter than any real one: the faults come as often as the
	// schedule is long.
	peerTimeout = 200 * time.Millisecond

	// stopMost is the timeout of a graceful stop: three times peer_timeout, as in the product.
	stopMost = 3 * peerTimeout

	// eventsMax bounds a schedule; beyond it the run fails as one that never ends.
	eventsMax = 4_000_000
	// traceMax is how many of the last events are kept for a report, traceShown how
	// many it shows.
	traceMax   = 1 << 9
	traceShown = 60
	// applyMax, frameMax bound one call of the image and one Append, in records.
	applyMax = 12
	frameMax = 6
	// pendingMax bounds the unanswered requests of a client.
	pendingMax = 6

	// heldEvery is the number of loop rounds between memory checks.
	heldEvery = 16
	// statusEvery is the interval between status checks. Status may lag by statusLate peer_timeouts.
	statusEvery = peerTimeout / 2
	statusLate  = 4
	// patienceMax is how many peerTimeouts a client may wait in a healthy volume.
	patienceMax = 10

	// heldOpsMax, heldLookupsMax and heldSamplesMax bound a state machine's client changes, lookups per
	// server, and size samples. Each is three times the maximum observed.
	heldOpsMax, heldLookupsMax, heldSamplesMax = 300, 3, 300

	// calmMax is the liveness deadline: with all servers up and reachable and the operator following status
	// advice, every server must be healthy this long after the last fault. Each server beyond two adds
	// calmForServer, since it may need its own forget.
	calmMax       = 12 * time.Second
	calmForServer = 4 * time.Second
	// drainMost is how long a healthy cluster may take to drain its queues.
	drainMost = 10 * peerTimeout
	// carelessMax replaces calmMax after a careless operator, since there is more to repair.
	carelessMax = 30 * time.Second
	// decidingMost is how long the operator waits for a majority to recover automatically.
	decidingMost = 6 * time.Second
	// leadingMost is how long a new master may take to become known to all servers.
	leadingMost = 2 * time.Second
	// isolatedOperatorLook is the interval between a stranded operator's status checks.
	isolatedOperatorLook = peerTimeout / 2
	// operatorLook is how often the operator looks at status in the calm.
	operatorLook = 3 * peerTimeout
)
