package peer

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: a new link, a new volume, a volume's new member, or a peer's message. Does: posts LinkUp only to the
// volumes that need the peer, so that a volume neither sends its status to the rest of a large cluster nor remembers
// it. Goes to: Volume.Post.
//
// A volume sends its status message on LinkUp, and that message admits the peer's volume to the link in turn. So it is
// enough that one side knows the other as a member.

// users holds the volumes that use a link.
type users struct {
	mu   sync.Mutex        // never held while blocking, so a volume's loop may take it
	open bool              // between the link's start and LinkDown
	have map[uint64]Volume // by tag; each has received LinkUp, or gets it after the delay of holdBack
	// announced holds the tags of the volumes for which the peer has sent a status message, because such a volume may
	// be added or reopened here later. Beyond announcedMax it is nil, and every tag counts as announced.
	announced map[uint64]struct{}
	// hangsFor is how long the peer's journal has hung, according to its latest wire.Hung.
	hangsFor time.Duration
}

// openUsers posts LinkUp for a new link to the volumes that need the peer.
func (l *Link) openUsers() {
	u := &l.users
	u.mu.Lock()
	defer u.mu.Unlock()
	u.open = true
	u.have = map[uint64]Volume{}
	u.announced = map[uint64]struct{}{}
	for _, v := range l.links.cfg.Volumes() {
		if v.Concerns(l.Peer()) {
			l.admitLocked(v)
		}
	}
}

// admit adds v to the volumes that use the link and posts LinkUp to it, unless v uses the link already.
func (l *Link) admit(v Volume) {
	l.users.mu.Lock()
	defer l.users.mu.Unlock()
	l.admitLocked(v)
}

// admitAdded lets a volume that has just started use the link, if either side needs that. It asks the peer to repeat
// the status message that the volume has missed.
func (l *Link) admitAdded(v Volume) {
	u := &l.users
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, announced := u.announced[v.Tag()]; u.open && (announced || u.announced == nil || v.Concerns(l.Peer())) {
		l.admitLocked(v)
		l.Send(v.Tag(), &wire.Query{})
	}
}

func (l *Link) admitLocked(v Volume) {
	u, cfg, tag := &l.users, &l.links.cfg, v.Tag()
	if !u.open || u.have[tag] == v || cfg.Volume(tag) != v {
		return
	}
	u.have[tag] = v
	if len(u.have) == 1 {
		clock.Signal(l.repace)
	}
	d := l.server.holdBack(v, cfg.Clock())
	if d == 0 || len(cfg.Volumes()) == 1 { // no delay for a server's only volume, because its closing of links disturbs no other volume
		l.postUpLocked(v)
		return
	}
	// The peer's messages to the volume are dropped meanwhile, so the peer is then asked to start over.
	v.Warn("a volume has closed the link to a server again and again, so the volume waits before it uses the new link", "peer", l.Peer().String(), "wait", d)
	time.AfterFunc(d, func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		if u.have[tag] == v {
			l.postUpLocked(v)
			l.Send(tag, &wire.Query{})
		}
	})
}

func (l *Link) postUpLocked(v Volume) {
	v.Post(l.upEvent())
	if l.users.hangsFor > 0 {
		v.Post(l.hungEventLocked())
	}
}

func (l *Link) upEvent() replica.LinkUp {
	return replica.LinkUp{Peer: l.Peer(), Session: l.session, Incarnation: l.inc}
}

func (u *users) noteStatusMessage(tag uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.announced) >= announcedMax {
		u.announced = nil
	} else if u.announced != nil {
		u.announced[tag] = struct{}{}
	}
}

func (u *users) list() []Volume {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Collect(maps.Values(u.have))
}

func (u *users) any() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.have) > 0
}

// forget removes a stopped volume from the link, and tells the peer. A quiescent volume on the peer would otherwise
// take the link's heartbeat as proof that v still runs.
func (l *Link) forget(v Volume) {
	u := &l.users
	u.mu.Lock()
	used := u.have[v.Tag()] == v
	if used {
		delete(u.have, v.Tag())
	}
	u.mu.Unlock()
	l.mergers.forget(v)
	l.out.dropFlows(v.Tag())
	l.expected.forget(v.Tag())
	if used {
		l.Send(v.Tag(), &wire.Quiesce{})
	}
}

// closeUsers posts LinkDown, the session's last event.
func (l *Link) closeUsers() {
	u := &l.users
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, v := range u.have {
		v.Post(replica.LinkDown{Peer: l.Peer(), Session: l.session, Reason: l.reason})
	}
	u.open = false
	u.have = nil
}
