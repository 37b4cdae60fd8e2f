package volume

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
)

// Comes from: apply.StallWatch, when a store's journal hangs or answers again. Does: tells each of its volumes, even a
// quiescent one, and the other servers. Goes to: replica/hang.go, here and on those servers.

// JournalHangs tells the volumes in st that its journal has completed no batch for the time d. If d is 0, the journal
// answers again. The peers are told only if all volumes are in the data directory, because their message names no volume.
// A disk that hangs is given up instead.
func (h *Host) JournalHangs(st *stores.Store, d time.Duration) {
	if d > 0 {
		h.Logger.Warn("the journal's disk does not answer; the volumes continue on other servers where on_degraded allows it", "for", d, "dir", st.LogHome)
	} else if st.Err() == nil {
		h.Logger.Info("the journal's disk answers again", "dir", st.LogHome)
	}
	if st.IsData() && (d == 0 || !slices.ContainsFunc(h.All(), func(v *Volume) bool { return v.Store() != st })) {
		h.Links.AnnounceHang(d)
	}
	for _, v := range h.All() {
		if v.Store() == st {
			v.in.post(replica.Hung{Server: h.ID, For: d})
		}
	}
}

// postImageHang tells the state machine when the image begins to hang, and when it answers again. A configured disk is
// given up earlier than that, but any other disk only later, because it may just be slow. Only the sweep calls it.
func (v *Volume) postImageHang() {
	if hangs := v.imageHangs() > 0; v.hangPosted.Swap(hangs) != hangs {
		v.in.post(replica.ImageHung{Hangs: hangs})
	}
}
