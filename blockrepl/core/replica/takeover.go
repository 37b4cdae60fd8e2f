package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// With on_degraded = majority, an in-sync server takes over automatically when no master leads. It polls its peers
// before it requests promises, so a healthy master is not fenced. Each server waits according to its takeover rank, so
// they do not all become candidates at once. A promotion that needs a flag is left to the operator.
//
// Comes from: the clock, Silent and PeerExited. Does: decides when to promote this server. Goes to: promote.go.

// takeover is the state of the master failure detector.
type takeover struct {
	// ledAt is when this server last led or followed a live master. A start or a pause of the process resets
	// it, since no heartbeat could be received then.
	ledAt    Time
	lastBeat Time // when the last heartbeat arrived; 0: never
	askedAt  Time // start of the last automatic poll; 0: none since a master last led
	retryAt  Time // earliest time of the next attempt
	// exitedAt is when the master's process was seen to exit, or the master to step down; 0: neither.
	exitedAt Time
	// hungMaster is the master that stepped down because its disk hangs. A candidate does not wait for its promise.
	hungMaster record.ServerID
	tries      int
	why        []health.Reason // why the last attempt was refused; nil: no refusal since a master led or a peer returned
}

const (
	// takeOverParts is the time without a master, in quarters of PeerTimeout, after which the old master may
	// lead again. Each further server waits another quarter. A server that has merely lost its own link to
	// the master learns that from its peers (onQuery in promote.go).
	takeOverParts = 4
	// vouchParts: a slave tells polling peers that its master is alive for PeerTimeout/vouchParts after a heartbeat.
	// That is two heartbeat intervals, so one heartbeat may be lost.
	vouchParts = 2
	// exitedParts: after the master's process exits, the first server takes over at once and each further one
	// PeerTimeout/exitedParts later.
	exitedParts = 8
	// triesMax bounds the backoff between takeover attempts: 2, 4, then 8 times PeerTimeout.
	triesMax = 3
)

// hasLed records that a master leads, which resets the takeover timer and the count of attempts.
func (a *takeover) hasLed(now Time) { *a = takeover{ledAt: now, lastBeat: a.lastBeat} }

// onPeerExited starts a takeover without waiting for peer_timeout when the master's process has exited. A false
// report costs a change of master but is safe, because the lease must still expire.
func (r *Replica) onPeerExited(id record.ServerID) {
	p := r.peer(id)
	if p == nil || p.session != 0 || r.hard.State.Master() != id || r.role() != wire.RoleSlave || r.takeover.exitedAt != 0 {
		return
	}
	r.takeover.exitedAt = r.now
	r.takeOver()
}

// detectStepDown starts a takeover early when the master's status message shows that it has stepped down without a
// successor.
func (r *Replica) detectStepDown(p *peer, g *wire.StatusMessage) {
	follows := r.slave.joined && r.slave.master == p.id && r.newest().OnDegraded == roster.Majority
	if follows && g.Role == wire.RoleSlave && g.Promised == r.hard.Following && r.takeover.exitedAt == 0 {
		r.takeover.exitedAt = r.now
		r.takeover.hungMaster = p.id
		r.wake(r.now)
	}
}

// takeOver starts an automatic promotion once no master has led for long enough. The wait grows with this server's
// takeover rank.
func (r *Replica) takeOver() {
	a := &r.takeover
	if r.now < a.retryAt {
		r.wakeToRetry()
		return
	}
	if r.newest().OnDegraded != roster.Majority || !r.intact() ||
		r.poll.open || r.stopID != 0 || r.departure.command != 0 || r.vowCommand != 0 {
		return
	}
	if _, witness := r.witness(&r.hard.State); witness || r.role() == wire.RoleMaster || r.role() == wire.RoleCandidate && r.candidate.why != restarting {
		return
	}
	delay := time.Duration(r.takeoverRank()) * r.cfg.PeerTimeout / 4
	due := a.ledAt.Add(takeOverParts*r.cfg.PeerTimeout/4 + delay)
	old := r.peer(r.hard.State.Master())
	switch used := r.hard.Promised == r.hard.State.Epoch; {
	case !used && r.hard.Promised.Server != r.cfg.Self && r.now < r.promisedAt.Add(2*r.cfg.PeerTimeout+delay):
		return // we have promised another candidate's epoch, and it may be about to lead
	case used && a.exitedAt != 0:
		due = min(due, a.exitedAt.Add(time.Duration(max(r.takeoverRank(), 1)-1)*r.cfg.PeerTimeout/exitedParts))
	case used && r.mute(old):
		due = min(due, old.mutedAt.Add(max(0, delay-r.cfg.PeerTimeout/4)))
	}
	if r.candidate != nil { // give our own restart time to finish
		due = max(due, r.candidate.promiseUntil.Add(r.cfg.PeerTimeout/4))
	}
	if r.now < due {
		r.wake(due)
		return
	}
	if r.diskHangsFor() > r.cfg.PeerTimeout/2 {
		return
	}
	a.askedAt = r.now
	a.tries = min(a.tries+1, triesMax)
	a.retryAt = r.now.Add(backoff.Between(2*r.cfg.PeerTimeout, r.cfg.PeerTimeout<<triesMax).After(a.tries) + delay)
	r.promote(Promote{automatic: true})
}

// askAgainIn returns the pause before the next takeover poll, after a peer has reported that the master is alive. If
// our link to the master is silent, the first pauses are short, because the peer's link may be about to report the same
// silence.
func (r *Replica) askAgainIn() time.Duration {
	most := r.cfg.PeerTimeout / 4
	if old := r.peer(r.hard.State.Master()); r.mute(old) {
		return min(max(r.now.Sub(old.mutedAt)/2, most/8), most)
	}
	return most
}

// wakeToRetry asks for a Tick at the time of the next takeover attempt if the master's link is silent, because the
// pause from askAgainIn may then be shorter than the regular tick.
func (r *Replica) wakeToRetry() {
	if r.mute(r.peer(r.hard.State.Master())) {
		r.wake(r.takeover.retryAt)
	}
}

// takeoverRank returns this server's rank in a takeover: the old master first, then the in-sync servers by ID. A
// server that believes itself out of sync still tries, but last, because it may have been admitted just
// before the master died. A server that is full, or whose image hangs, is in doubt or was repaired, also goes last.
func (r *Replica) takeoverRank() int {
	n := 0
	st := &r.hard.State
	if r.imageDiffers || r.imageRepaired || r.imageHangs {
		return 2 * len(st.InSync) // twice, because if only one rank behind, it could overtake an intact server on a busy host
	}
	if !inSync(st, r.cfg.Self) || r.short(nil, SpaceReserve) {
		return len(st.InSync)
	}
	for _, m := range st.InSync {
		if st.Master() != r.cfg.Self && (m.ID == st.Master() || m.ID.Compare(r.cfg.Self) < 0) {
			n++
		}
	}
	return n
}
