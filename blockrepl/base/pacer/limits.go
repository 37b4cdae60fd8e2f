package pacer

import "time"

// The package's limits. Work is measured as cost: its bytes plus requestCost for each request.
const (
	// requestCost is the number of bytes that take as long to replicate as the fixed work of a request.
	requestCost = 12 << 10
	// quietMax is the most that a quiet volume has in flight: 16 writes of 4 KiB.
	quietMax = 256 << 10
	// busyFor is how long a volume counts as busy after it exceeded quietMax. It outlasts a rest.
	busyFor = 150 * time.Millisecond
	// period is the unit in which quiet writes are counted. They count for this period and the next.
	period = 500 * time.Millisecond
	// pausedAfter is the time without a quiet write after which the rests end. The windows remain.
	pausedAfter = 100 * time.Millisecond

	// windowMin and windowMax bound the cost of one turn.
	windowMin = 1 << 20
	windowMax = 64 << 20
	// timeSliceGoal is how long a turn should take at most, since a quiet write may wait for all of it.
	timeSliceGoal = 2500 * time.Microsecond
	// farAway is the duration of the fastest turn above which distance or a slow fsync may be the cause.
	farAway = 6 * time.Millisecond
	// relearnAfter is the number of turns after which the window starts again at windowMin.
	relearnAfter = 128
	// pauseMax bounds a rest, unless the turn itself took longer.
	pauseMax = 100 * time.Millisecond
	// stalledAfter is how long a turn may go without a completion. Then all requests pass, because one of them may
	// be the cure, such as a trim on a full disk.
	stalledAfter = time.Second

	// A copier's rests follow the number of requests that clients make in the time of one step. There are none up
	// to lightPerStep, and they take half of the time from steadyPerStep on; see pauseRatio.
	lightPerStep, steadyPerStep = 0.5, 2.5
	// lightGoal is how long a step should take at most beside clients whose requests are rare.
	lightGoal = 10 * time.Millisecond
	// outrankedParts: beside a higher rank, a rank gets one of that many parts of the time that clients leave.
	outrankedParts = 8
	// pauseMin is a copier's shortest rest; it works on until it owes that much. Each rest empties its pipeline,
	// so several steps must fit between two. owedMax is its longest.
	pauseMin = 12 * timeSliceGoal
	owedMax  = time.Second
	// wideWindows is how many windows a copier has in flight if no neighbour is quiet. Busy ones have several too.
	wideWindows = 4
	// pieces is the number of steps that share a window, so that the stages of a copier overlap.
	pieces = 4

	// creditMax bounds the bytes of a catch-up that pass unpaced at once.
	creditMax = 8 << 20
	// framesMax bounds the frames of a catch-up that are tracked. Beyond it the oldest counts as acknowledged.
	framesMax = 256
	// ackPoll is the interval at which a catch-up with a full window asks again.
	ackPoll = time.Millisecond

	// A server reports its quiet volumes every reportEvery, and its peers believe that for reportedFor.
	reportEvery = 100 * time.Millisecond
	reportedFor = 500 * time.Millisecond
)
