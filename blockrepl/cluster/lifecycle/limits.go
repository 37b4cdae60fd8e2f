package lifecycle

import "time"

const (
	// RemovedKept is how long a server keeps a removed volume. Only uptime counts.
	RemovedKept = 7 * 24 * time.Hour
	// nothingKept is the retention of a removed volume whose creation never committed. It is not zero, so that the
	// volume is still cleaned up if a crash comes between its removal and the cleanup.
	nothingKept = time.Duration(1)
	// BirthTimeout is how long a creation may take to commit before the volume is removed again. creationPoll
	// is the initial polling interval, which then grows.
	BirthTimeout = 30 * time.Second
	creationPoll = 10 * time.Millisecond
	// usePoll is the initial polling interval while a client waits for a new volume. It grows only to usePollMax, to
	// add little to the roughly 20 ms that a creation takes.
	usePoll    = 2 * time.Millisecond
	usePollMax = 8 * time.Millisecond
	// formerKept is how long a server that the operator has removed from a volume keeps running its copy.
	formerKept = 10 * time.Minute
	// masterHeadStart is how long Identify waits for a master before it also asks the cluster.
	masterHeadStart = 50 * time.Millisecond
	// keeperPause is the shortest time between two runs of the job that compares changed volumes with the directory.
	keeperPause = 10 * time.Millisecond
	// sweptPerTimeout spaces out the comparisons of all volumes with the directory: the pause between them grows by one
	// peer timeout for every so many volumes.
	sweptPerTimeout = 64
	// pendingTimeouts is how long a member waits before it finishes a command that has left a volume's entry pending,
	// in peer timeouts.
	pendingTimeouts = 2
	// alsoMax bounds the old names of a volume that still work. Beyond it renames are refused.
	alsoMax = 8
	// expiryEvery is how often the remaining retention of removed volumes is updated.
	expiryEvery = 10 * time.Minute
	// retentionUnsavedMax bounds the interval at which the remaining retention of removed volumes is written to disk.
	retentionUnsavedMax = 12 * time.Hour
	// restoreWait is how long a restore waits until clients can use the volume.
	restoreWait = 5 * time.Second
)
