package follow

import "time"

const (
	// MasterAfter is how long the writer must have stayed, and its server been fit, before that becomes the master.
	MasterAfter = 30 * time.Second
	// CopyAfter is how long the writer must have stayed at a host before a copy moves there.
	CopyAfter = 10 * time.Minute

	// lookEvery is the pause between rounds. No attachment escapes them, since each has a new generation.
	lookEvery = 2 * time.Second
	// stepsTimeout bounds the steps of one round, and stepsMax those at a time. The others wait for the next round.
	stepsTimeout = 30 * time.Second
	stepsMax     = 4
	// The pause after a failure doubles from retryMin to retryMax. It starts again after forgetAfter without one.
	retryMin    = time.Minute
	retryMax    = 30 * time.Minute
	forgetAfter = 2 * time.Hour
	// lastsAtLeast is how long a new master must stay in sync. Otherwise the handover counts as a failure.
	lastsAtLeast = 10 * time.Minute
	// fetchedFor is how long a server that has lost a fetched copy gets no other. fetchedMax bounds the list of such
	// servers; the oldest drops off.
	fetchedFor = 24 * time.Hour
	fetchedMax = 8
)
