package dirsync

import "time"

const (
	// pushPause is the shortest time between two pushes to a peer, so that a burst of changes shares messages.
	pushPause = 100 * time.Millisecond
	// firstLinksWait bounds AwaitPeers, unless the peer timeout is shorter.
	firstLinksWait = 2 * time.Second
	// batchMax is the number of entries at which a message is full. It keeps a link free for the volumes.
	batchMax = 512
	// unsentMax bounds the changes that wait for a peer. Beyond it the two compare digests instead.
	unsentMax = 4096
	// comparesMax bounds the peers from which a server fetches at once, so that an empty one fetches little twice.
	comparesMax = 4
	// pauseTimeoutsMax bounds the pause between comparisons while nothing changes, in peer timeouts.
	pauseTimeoutsMax = 32
	// answerTimeouts bounds the wait for a peer's answer, which may include an fsync, in peer timeouts.
	answerTimeouts = 3
	// outdatedMin is the number of outdated lines below which the file is never rewritten.
	outdatedMin = 1024
)
