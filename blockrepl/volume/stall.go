package volume

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: apply.StallWatch, when the server's journal hangs or answers again. Does: tells every volume, even a
// quiescent one, and the other servers. Goes to: replica/hang.go, here and on those servers.

// journalHangs tells the volumes and the peers that the journal has completed no batch for the time d. If d is 0, the
// journal answers again.
func (h *Host) journalHangs(d time.Duration) {
	if d > 0 {
		h.Logger.Warn("the journal's disk does not answer; the volumes continue on other servers where on_degraded allows it", "for", d)
	} else {
		h.Logger.Info("the journal's disk answers again")
	}
	h.Links.AnnounceHang(d)
	for _, v := range h.All() {
		v.in.post(replica.Hung{Server: h.ID, For: d})
	}
}

// postImageHang tells the state machine when the image begins to hang, and when it answers again. A configured disk is
// given up earlier than that, but any other disk only later, because it may just be slow. Only the sweep calls it.
func (v *Volume) postImageHang() {
	if hangs := v.imageHangs() > 0; v.hangPosted.Swap(hangs) != hangs {
		v.in.post(replica.ImageHung{Hangs: hangs})
	}
}
