package detour

import "time"

// The limits of detours, each with the behavior when it is reached.
const (
	// WaitLeast is how long bytes must have waited for a link before it counts as the limit. A shorter wait costs less
	// than a further hop.
	WaitLeast = 500 * time.Microsecond
	// pieceTime is how long the link needs for the frame of one detour, unless that has a single record. A relay passes
	// on only whole frames, so the master's link would be idle meanwhile if one frame held all writes in flight.
	pieceTime = time.Millisecond
	// plansMax bounds a volume's detours that are not committed. Further frames go directly.
	plansMax = 4096

	// A target waits for patienceLeast, plus patienceTimes the time that the frame should take.
	patienceLeast = 100 * time.Millisecond
	patienceTimes = 4
	// A relay declines a frame that would wait for longer than declineSlack plus declineTimes the wait at the master, or
	// behind more than declineBytes.
	declineSlack = 2 * time.Millisecond
	declineTimes = 2
	declineBytes = 32 << 20
	// shunMin and shunMax bound the time for which a relay gets no turn after a miss. The time doubles with each miss,
	// and starts over once the relay has passed on provenAfter frames in a row.
	shunMin     = 200 * time.Millisecond
	shunMax     = time.Minute
	provenAfter = 64

	// heldBytesMax and heldFramesMax bound the frames that a Merger holds back, and also those that have come before
	// their announcement. They exceed what a master leaves uncommitted. Beyond them frames are lost, and asked for again.
	heldBytesMax  = 96 << 20
	heldFramesMax = 2 * plansMax
)

// PatienceFor returns the PatienceMax for a peer timeout. It must outlast the lag between the master's links, which on a
// slow network share it unevenly. It leaves the master time to send the records itself, before it would take the target
// for stalled.
func PatienceFor(timeout time.Duration) time.Duration { return timeout / 2 }
