package group

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

const (
	// freezeWait bounds the wait for all masters to freeze. The other half of the freeze is left for take.
	freezeWait = replica.FreezeMax / 2
	// stepWait bounds check and undo, takeWait the commit of the snapshots, and endWait the last step. A master
	// that answers later has failed the step.
	stepWait = 3 * time.Second
	takeWait = 8 * time.Second
	endWait  = time.Second

	// tryFor is how long a command starts new attempts, and undoFor how long it tries to undo one. Each covers
	// a takeover at the default peer_timeout.
	tryFor  = 12 * time.Second
	undoFor = 8 * time.Second
	// Pauses between attempts double from pauseMin to pauseMax, so that clients write most of the time.
	pauseMin = 20 * time.Millisecond
	pauseMax = 2 * time.Second

	// watchEvery is how long a master waits for end before it checks the attempt itself, and between checks.
	// After watchFor it gives up with a warning.
	watchEvery = 3 * replica.FreezeMax
	watchFor   = time.Hour
	// watchesMax bounds the attempts that a server watches. Beyond it the server refuses to freeze.
	watchesMax = 256
)
