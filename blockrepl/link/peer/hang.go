package peer

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: a server whose journal hangs, or answers again. Does: carries that news beside the link's heartbeat, which no
// disk can delay. Goes to: the peer's volumes, as replica.Hung.

// AnnounceHang tells all peers, also those that link later, for how long this server's journal has hung. 0 means that it
// works. It does not block.
func (ls *Links) AnnounceHang(d time.Duration) {
	ls.hangsFor.Store(int64(d))
	for _, l := range ls.Up() {
		clock.Signal(l.repace)
	}
}

// hangNews returns the message for a peer that has not been told the journal's state, or nil. Only the watchdog calls it,
// and must then send the message.
func (l *Link) hangNews() *wire.Hung {
	d := l.links.hangsFor.Load()
	if d == l.toldHang || !l.Can(wire.CanHearOfHang) {
		return nil
	}
	l.toldHang = d
	return &wire.Hung{For: d}
}

// onHung passes the peer's news on to the volumes.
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
