package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the clock, and Hung. Does: detects a hung disk under a live process, where writes block although no
// server is silent or failed. Goes to: status; exclude.go, which waits longer because the disk may only be
// slow.

// HungTimeouts is how long a journal may complete nothing before its server is given up, in multiples of PeerTimeout.
// The wait is long because the disk may only be slow.
const HungTimeouts = 5

// Hung: the journal that all volumes of Server share has completed nothing for HungTimeouts times PeerTimeout, so this
// volume need not wait that long itself. For is 0 when the journal responds again. Session is that of the link to
// Server, unless Server is this server.
type Hung struct {
	Server  record.ServerID
	Session uint64
	For     time.Duration
}

func (ev Hung) take(r *Replica) {
	var since Time
	if ev.For > 0 {
		since = max(1, r.now.Add(-ev.For))
	}
	if ev.Server == r.cfg.Self {
		r.hungSince = since
	} else if p := r.peer(ev.Server); p != nil && p.session == ev.Session {
		p.hung = ev.For > 0
	}
	r.wake(r.now)
}

// ImageHung says whether a call to this server's image has waited for the I/O timeout. The journal may still work, so
// no peer can notice that. Under the policy majority a master then hands over, and a slave sends its clients away.
type ImageHung struct{ Hangs bool }

func (ev ImageHung) take(r *Replica) { r.imageHangs = ev.Hangs }

// wouldBlockWrites reports whether the next write would wait for a peer whose journal hangs.
func (r *Replica) wouldBlockWrites(p *peer) bool {
	return p.hung && r.writesWaitFor(p.id) && !r.dropped(p.id) && p.state != health.Down
}

// hangs returns how long a connected, awaited peer has been behind without making anything durable, or 0 if
// that is within peer_timeout.
func (r *Replica) hangs(p *peer) time.Duration {
	if !r.blocksWrites(p) || r.answersLate(p) {
		return 0
	}
	return r.overdue(p.last())
}

// answersLate reports whether all that the master has heard from a slave is older than the slave's wait, because the network
// delays it. That says nothing about the slave's disk.
func (r *Replica) answersLate(p *peer) bool {
	return p.joined && p.stalledSince == 0 && p.answeredBeat < p.progressAt.Add(r.cfg.PeerTimeout/2)
}

// last returns when the peer last made progress. Reconnecting does not count: some network paths pass small
// packets but no records.
func (p *peer) last() Time {
	if p.stalledSince != 0 {
		return p.stalledSince
	}
	return p.progressAt
}

// blocksWrites reports whether writes are waiting for a connected peer.
func (r *Replica) blocksWrites(p *peer) bool {
	return r.writesWaitFor(p.id) && !r.dropped(p.id) && p.state != health.Down && (!p.joined || p.durable < r.last.Seq)
}

// diskHangs returns how long this server's journal has completed no pending write, or 0 if that is within peer_timeout.
func (r *Replica) diskHangs() time.Duration {
	return r.overdue(r.now.Add(-r.diskHangsFor()))
}

// diskHangsFor returns how long this server's journal has had writes pending without completing any. It takes the
// longer of this volume's own wait and the wait that Hung has reported for all volumes.
func (r *Replica) diskHangsFor() (d time.Duration) {
	if len(r.storing) > 0 {
		d = r.now.Sub(r.syncedAt)
	}
	if r.hungSince != 0 {
		d = max(d, r.now.Sub(r.hungSince))
	}
	return d
}

// overdue returns the time since at, rounded to seconds, or 0 if it is within peer_timeout.
func (r *Replica) overdue(at Time) time.Duration {
	if d := r.now.Sub(at); d > r.cfg.PeerTimeout {
		return d.Round(time.Second)
	}
	return 0
}

// lacksRosterFor returns how long peer p has left the proposed roster unaccepted, or 0 if that is within peer_timeout.
func (r *Replica) lacksRosterFor(p *peer) time.Duration {
	if !r.lacksRoster(p) {
		return 0
	}
	return r.overdue(max(r.master.proposedAt, p.since))
}

// lacksRoster reports whether a responsive peer has yet to accept a pending roster.
func (r *Replica) lacksRoster(p *peer) bool {
	return r.master != nil && !r.master.lead.Settled() && !r.master.lead.Lacks(r.me()) &&
		p.joined && p.state != health.Down && r.master.lead.Lacks(p.server())
}

// imageWait identifies the server whose image makes changes wait, because it may run out of space (tightImage). id is
// zero if there is none.
type imageWait struct {
	id    record.ServerID
	at    record.Seq
	since Time // when the image's space was first seen measured at record number at
}

// trackImageWait notes on each tick which server's image is short of space, and since when.
func (r *Replica) trackImageWait() {
	if id, at := r.tightImage(); id != r.master.imageWait.id || at != r.master.imageWait.at {
		r.master.imageWait = imageWait{id, at, r.now}
	}
}
