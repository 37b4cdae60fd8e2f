package volume

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: apply.StallWatch, when the server's journal hangs or answers again. Does: tells every volume, also those
// that rest, and the other servers. Goes to: replica/hang.go, here and on those servers.

// journalHangs takes the time for which the journal has completed no batch, or 0 once it has answered.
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
