package dirsync

import "time"

const (
	// pushPause is the shortest time between two pushes to a peer, so that a burst of changes shares messages.
	pushPause = 100 * time.Millisecond
	// firstLinksWait bounds AwaitPeers, unless the peer timeout is shorter.
	firstLinksWait = 2 * time.Second
	// batchMax is the number of entries at which a message is full. Small messages keep the link free for the volumes'
	// traffic.
	batchMax = 512
	// unsentMax bounds the changes that are queued for one peer. Beyond it the queue is dropped, and the two servers
	// compare digests instead.
	unsentMax = 4096
	// comparesMax bounds the peers from which a server fetches entries at once, so that a server with an empty
	// directory does not fetch the same entries from all of them.
	comparesMax = 4
	// pauseTimeoutsMax bounds the pause between comparisons while nothing changes, in peer timeouts.
	pauseTimeoutsMax = 32
	// answerTimeouts bounds the wait for a peer's answer, which may include an fsync, in peer timeouts.
	answerTimeouts = 3
	// lockWait bounds the wait in Lock. The pause between two tries grows from lockPauseMin to lockPauseMax.
	lockWait     = 10 * time.Second
	lockPauseMin = 4 * time.Millisecond
	lockPauseMax = 100 * time.Millisecond
	// ballotsMax bounds the ballots that one command tries before it is refused. The first may be too low only because
	// this server has missed a change.
	ballotsMax = 3
	// outdatedMin is the number of outdated lines below which the file is never rewritten.
	outdatedMin = 1024
)
