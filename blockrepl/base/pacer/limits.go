package pacer

import "time"

// The package's limits. Work is measured as cost: its bytes plus requestCost for each request.
const (
	// requestCost is the number of bytes that take as long to replicate as the fixed work of a request.
	requestCost = 12 << 10
	// quietMax is the most cost that a volume may have in flight and still count as quiet: 16 writes of 4 KiB.
	quietMax = 256 << 10
	// busyFor is how long a volume counts as busy after it exceeded quietMax. It is longer than pauseMax, so that a
	// volume stays busy during its pause.
	busyFor = 150 * time.Millisecond
	// period is the interval in which the writes of quiet volumes are counted. A write counts during its own period and
	// the next.
	period = 500 * time.Millisecond
	// quietIdleAfter is how long the quiet volumes must have stopped writing before busy volumes stop pausing for them.
	// The limits on work in flight still apply.
	quietIdleAfter = 100 * time.Millisecond

	// windowMin and windowMax bound the window: the cost that a busy volume may start in one time slice.
	windowMin = 1 << 20
	windowMax = 64 << 20
	// timeSliceGoal is how long a busy volume's time slice should take at most, because a quiet volume's write may have
	// to wait for the whole slice.
	timeSliceGoal = 2500 * time.Microsecond
	// slowRoundTrip is a threshold for the fastest time slice seen. If even that slice took this long, the cause is probably
	// a distant peer or a slow fsync, and not the window's size.
	slowRoundTrip = 6 * time.Millisecond
	// relearnAfter is the number of time slices after which the window starts again at windowMin.
	relearnAfter = 128
	// pauseMax bounds the pause after a time slice. If the slice itself took longer, its duration is the bound.
	pauseMax = 100 * time.Millisecond
	// stalledAfter is how long a time slice may go without a completed request. After that the gate admits all
	// requests, because one of them may end the stall, such as a trim on a full disk.
	stalledAfter = time.Second

	// A copier's pauses depend on how many requests the clients make during one of its steps. Up to lightPerStep
	// requests, the copier does not pause. From steadyPerStep on, it pauses for half of the time; see clientsNeed.
	lightPerStep, steadyPerStep = 0.5, 2.5
	// busyPerStep is the number of requests per step at which a copier pauses for half of the time, even if the clients
	// get all that they demand; see clientsNeed.
	busyPerStep = 20
	// lightGoal is how long a copier's step should take at most when clients make few requests.
	lightGoal = 10 * time.Millisecond
	// outrankedParts slows the copiers of a rank while a higher rank is at work: they get 1/outrankedParts of the time
	// that clients leave.
	outrankedParts = 8
	// pauseMin is a copier's shortest pause; the copier keeps working until it owes that much. Each pause empties its
	// pipeline, so several steps must fit between two pauses. owedMax is its longest pause.
	pauseMin = 12 * timeSliceGoal
	owedMax  = time.Second
	// pauseTail is the end of a pause, in which the clients' demand is measured.
	pauseTail = pauseMin / 2
	// tailsRemembered is the length of the latest tails over which that demand is averaged.
	tailsRemembered = 8 * pauseTail
	// wideWindows is how many windows of work a copier may have in flight when no quiet volume writes and no client
	// reads. Busy volumes have several windows in flight too.
	wideWindows = 4
	// pieces is the number of steps into which Gate.Piece splits a window, so that the stages of a copier overlap.
	pieces = 4

	// creditMax bounds the bytes that a catch-up may save up to send without pacing.
	creditMax = 8 << 20
	// framesMax bounds the unacknowledged frames that a catch-up tracks per peer. Beyond that limit, the oldest frame
	// counts as acknowledged.
	framesMax = 256
	// ackPoll is how often a catch-up asks again for permission to send while it waits for acknowledgements.
	ackPoll = time.Millisecond

	// A server reports its quiet volumes to its peers every reportEvery. A peer uses such a report for reportedFor.
	reportEvery = 100 * time.Millisecond
	reportedFor = 500 * time.Millisecond
)
