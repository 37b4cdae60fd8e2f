package blockrepl

import (
	"time"
)

// Comes from: applier and checkpointer, which say when they begin to wait for the image.
// Does: tells a disk that hangs below it: nothing fails then, the journal takes every
// write, and no other server can see it. Goes to: the status; nothing is decided by it,
// for the disk may also be slow.

// imageHangs is for how long the image has not answered, when that is longer than a client's
// request may wait; else 0.
func (v *Volume) imageHangs() time.Duration {
	if d := max(v.app.Waits(), v.check.Waits()); d > v.s.opt.IOTimeout {
		return d.Round(time.Second)
	}
	return 0
}
