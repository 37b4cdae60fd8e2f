package follow

import "time"

const (
	// MasterAfter is how long the writer must have stayed at one server, and that server must have been fit to lead,
	// before it becomes the master.
	MasterAfter = 30 * time.Second
	// CopyAfter is how long the writer must have stayed at a host before a copy moves there.
	CopyAfter = 10 * time.Minute

	// roundEvery is the pause between rounds. A client that attaches and detaches between two rounds is still noticed,
	// because each attachment has a new generation number.
	roundEvery = 2 * time.Second
	// stepsTimeout bounds the time for all steps of one round, and stepsMax the steps that run at once. Steps that have
	// not begun by the timeout wait for the next round.
	stepsTimeout = 30 * time.Second
	stepsMax     = 4
	// The pause after a failed attempt doubles from retryMin to retryMax. It returns to retryMin after forgetAfter
	// without a failure.
	retryMin    = time.Minute
	retryMax    = 30 * time.Minute
	forgetAfter = 2 * time.Hour
	// lastsAtLeast is how long a new master must stay in sync. Otherwise the handover counts as a failure.
	lastsAtLeast = 10 * time.Minute
	// fetchedFor is how long after a copy was moved to a server no second copy moves there, if the first has moved away
	// again. fetchedMax bounds the list of such servers; the oldest drops off.
	fetchedFor = 24 * time.Hour
	fetchedMax = 8
)
