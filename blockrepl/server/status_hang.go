package server

import (
	"time"
)

// Comes from: the applier and the checkpointer, which time their calls. Does: detects a hung image disk.
// Peers cannot see it, because the journal still accepts every write. Goes to: the status only, since the
// disk may just be slow.

// imageHangs returns how long the image has been blocked if that exceeds the I/O timeout, otherwise 0.
func (v *Volume) imageHangs() time.Duration {
	if d := max(v.applier.Waits(), v.checkpointer.Waits()); d > v.s.opt.IOTimeout {
		return d.Round(time.Second)
	}
	return 0
}
