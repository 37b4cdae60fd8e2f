package window

import "time"

// The limits of a window.
const (
	// span is the time in which a link should drain a full window.
	span = 200 * time.Millisecond
	// sizeLeast is the size of the window of a link that is idle or very slow, in bytes.
	sizeLeast = 64 << 10
	// TurnBytes is how many bytes of small requests a sender may ask for in one turn, so that they still form a batch.
	TurnBytes = 256 << 10
	// smallBytes is the largest request that may pass a full window. It also bounds Window.spare.
	smallBytes = 128 << 10
	// pieceParts is how many pieces fill a window.
	pieceParts = 8
	// loadSpan is the least time that a Load covers, once the link is that old. The most is twice that.
	loadSpan = 5 * time.Second
)
