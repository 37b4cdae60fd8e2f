package peer

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: a server whose journal hangs, or answers again. Does: tells the peers, in a message that goes with the
// link's next write or heartbeat, so that no disk can delay it. Goes to: the peer's volumes, as replica.Hung.

// AnnounceHang tells all peers, including those that link later, for how long this server's journal has hung. 0 means
// that the journal works. AnnounceHang does not block.
func (ls *Links) AnnounceHang(d time.Duration) {
	ls.hangsFor.Store(int64(d))
	for _, l := range ls.Up() {
		clock.Signal(l.repace)
	}
}

// addHang adds a message to w that says how long this server's journal has hung, unless the peer already knows. The caller
// holds l.writing.
func (l *Link) addHang(w *wire.Writer) {
	if d := l.links.hangsFor.Load(); d != l.toldHang {
		l.toldHang = d
		_ = w.Add(0, &wire.Hung{For: d}) // too small to exceed a limit
	}
}

// onHung tells the volumes that use the link that the peer's journal hangs, or works again.
func (l *Link) onHung(m *wire.Hung) {
	u := &l.users
	u.mu.Lock()
	defer u.mu.Unlock()
	u.hangsFor = time.Duration(max(0, m.For))
	for _, v := range u.have {
		v.Post(l.hungEventLocked())
	}
}

func (l *Link) hungEventLocked() replica.Hung {
	return replica.Hung{Server: l.Peer(), Session: l.session, For: l.users.hangsFor}
}
