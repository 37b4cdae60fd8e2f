package volume

import "time"

// These are the limits of this package, each with the behavior when it is reached. The state machine, the journal, the
// image and the wire format have their own.
const (
	// opsBytesMax bounds the payload of a volume's unanswered operations, in
	// bytes. Beyond it Submit waits: the client's connection is not read further.
	opsBytesMax = 256 << 20
	// opCost is charged per operation on top of its payload, in bytes, so that opsBytesMax also bounds their
	// number.
	opCost = 1 << 10
	// packAsideLeast is the shortest write that is worth compressing in a goroutine of its own, in bytes.
	packAsideLeast = 32 << 10
	// readsMax bounds a volume's waiting and running reads. Beyond it ReadAt blocks for at most the I/O
	// timeout.
	readsMax = 4096
	// findingsWait bounds a request to a peer about the result of a verify.
	findingsWait = 5 * time.Second
	// stalePoll is the interval at which a stale=ok read checks whether the image is consistent again.
	stalePoll = 50 * time.Millisecond
	// holeCheckMax is how long an image write may have been running before zeroAt skips its check. The
	// client's zeroes then get a record.
	holeCheckMax = 50 * time.Millisecond
	// applyLinger is how long committed writes may gather before they are applied to the image, while nobody reads
	// (replica/linger.go).
	applyLinger = 25 * time.Millisecond
	// quiesceTimeouts is how long a volume must be unused before it stops its timers and heartbeats, in peer timeouts
	// (replica/quiesce.go).
	quiesceTimeouts = 2
	// usedFor is how long after a write a volume fails over ahead of the unused ones (peer/untold.go).
	usedFor = 30 * time.Second
	// inboxPatience is how long a link waits for the loop of a volume that has too much of memory.Received. The volume's
	// streamed records are then dropped instead.
	inboxPatience = 500 * time.Millisecond

	// reopenMin and reopenMax bound the exponential backoff for reopening an image that failed at startup.
	reopenMin = 500 * time.Millisecond
	reopenMax = 10 * time.Second
	// sweepEvery is the interval of a volume's sweep, which enforces the I/O timeout and runs the housekeeping.
	sweepEvery = time.Second
	// quiescentSweeps is how many quiescent volumes a server sweeps per sweepEvery on average, as long as no pause
	// exceeds jobs.IdlePauseMax. A sweep takes about 50 µs, most of it to look for the image's file.
	quiescentSweeps = 20
	// commandTimeout bounds a command of the operator.
	commandTimeout = 60 * time.Second
	// transientRetry is how long a command is retried while another change of the volume blocks it.
	transientRetry = 5 * time.Second
	// handoverTimeout bounds the handover at shutdown. drainTimeout bounds the next step for all volumes
	// together: applying committed records and the final fsyncs.
	handoverTimeout = 6 * time.Second
	drainTimeout    = 3 * time.Second
	// StopTimeout is the time that a graceful stop allows for the handover and the drain together.
	StopTimeout = handoverTimeout + drainTimeout
)

// DefaultKeep is the default of Options.Keep, in bytes.
const DefaultKeep = 4 << 30
