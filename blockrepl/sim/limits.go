package sim

import "time"

// Bounds of the model. Times are virtual.
const (
	sectorBytes = 8
	sectorsMax  = 64 // the largest size of a volume in sectors, even after resizes

	// peerTimeout is the usual replica.Config.PeerTimeout. Some schedules use from half of it to four times as much. It
	// is shorter than any real timeout, so that a short schedule has room for many faults.
	peerTimeout = 200 * time.Millisecond

	// stopMost is the timeout of a graceful stop: three times peer_timeout, as in the product.
	stopMost = 3 * peerTimeout

	// eventsMax bounds the events of a schedule. A run that exceeds it fails as one that never ends.
	eventsMax = 4_000_000
	// traceMax is how many of the last trace lines are kept. traceShown is how many of them the report of a failure
	// shows.
	traceMax   = 1 << 9
	traceShown = 60
	// applyMax bounds the records that are applied to the image in one batch, and frameMax those in one Append message.
	applyMax = 12
	frameMax = 6
	// pendingMax bounds the unanswered requests of a client.
	pendingMax = 6

	// heldEvery is the number of loop rounds between memory checks.
	heldEvery = 16
	// statusEvery is the interval between the checks that a server's status is true. The status may lag behind the
	// facts by statusLate times peer_timeout.
	statusEvery = peerTimeout / 2
	statusLate  = 4
	// patienceMax is how many peerTimeouts a client may wait in a healthy volume.
	patienceMax = 10

	// heldOpsMax, heldLookupsMax and heldSamplesMax bound a state machine's client changes, lookups per
	// server, and size samples. Each is three times the maximum observed.
	heldOpsMax, heldLookupsMax, heldSamplesMax = 300, 3, 300

	// calmMax is the liveness deadline: with all servers up and reachable and the operator following status advice,
	// every server must be healthy this long after the last fault. Each server beyond two adds calmForServer, because
	// the operator may have to exclude each one separately.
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
	// isolatedOperatorLook is the interval between an isolated operator's status checks.
	isolatedOperatorLook = peerTimeout / 2
	// operatorLook is the interval between the operator's status checks after the faults have stopped.
	operatorLook = 3 * peerTimeout
)
