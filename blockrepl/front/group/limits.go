package group

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

const (
	// freezeWait bounds the wait for all masters to freeze their volumes. It is half of the longest freeze, which
	// leaves the other half for the step "take".
	freezeWait = replica.FreezeMax / 2
	// stepWait bounds the steps "check" and "undo". takeWait bounds the commit of the snapshots, and endWait the step
	// "end". A master that answers later has failed the step.
	stepWait = 3 * time.Second
	takeWait = 8 * time.Second
	endWait  = time.Second

	// tryFor is how long a command keeps starting new attempts, and undoFor is how long it tries to undo a failed
	// attempt. Each is long enough for a new master to take over at the default peer_timeout.
	tryFor  = 12 * time.Second
	undoFor = 8 * time.Second
	// The pause between two attempts doubles from pauseMin to pauseMax, so that the volumes are unfrozen most of the
	// time.
	pauseMin = 20 * time.Millisecond
	pauseMax = 2 * time.Second

	// watchEvery is how long a master waits for the step "end" before it checks the attempt's snapshots itself. It is
	// also the interval between those checks. After watchFor the master gives up with a warning.
	watchEvery = 3 * replica.FreezeMax
	watchFor   = time.Hour
	// watchesMax bounds the unfinished group snapshots that a server watches. Beyond it the server refuses to freeze
	// volumes.
	watchesMax = 256
)
