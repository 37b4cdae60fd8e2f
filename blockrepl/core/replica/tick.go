package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// tick runs the timers of all roles.
func (r *Replica) tick() {
	if r.quiescence.quiescent {
		return
	}
	r.adoptNonMembers()
	r.seekAbsent()
	r.pollOtherSide()
	r.finishDeparture()
	r.tickPoll()
	switch r.role() {
	case wire.RoleSlave:
		r.tickSlave()
	case wire.RoleMaster:
		r.tickMaster()
	case wire.RoleCandidate:
		r.tickCandidate()
	}
	r.takeOver()
	if r.memory.Due(time.Duration(r.now), r.cfg.PeerTimeout) {
		r.store(saved.Store{Memory: r.memory.ToStore()}, nil)
	}
	if r.master != nil {
		r.offerQuiesce()
	}
}

// tickCandidate repeats a candidate's requests for promises, since a promise may have been lost. It also refreshes old
// promises: the peer may follow another master by now, and this candidate would wait in vain or be forced into a split
// brain.
func (r *Replica) tickCandidate() {
	c := r.candidate
	if c.late(r.now) {
		r.stepDown(health.Fact(health.WhyCreationLate))
		return
	}
	if c.retryAt != 0 && r.now >= c.retryAt {
		again := *c
		r.beginCandidacy(&again)
		return
	}
	if !c.ownPromised && c.why == promoting && r.now >= c.deadline && c.command != 0 {
		r.notElected(health.Reason{Why: health.WhyDiskHangs, For: r.diskHangsFor(), Seq: r.durable})
	}
	if r.now.Sub(c.askedAt) < r.cfg.PeerTimeout/4 {
		return
	}
	c.askedAt = r.now
	for _, p := range r.peers {
		if p.statusMessage != nil && (p.promise == nil || r.now.Sub(p.promisedAt) >= r.cfg.PeerTimeout) {
			r.askPromise(p)
		}
	}
}

// afterPause restarts the peers' timeouts after this process was paused, by a suspend, a VM migration or SIGSTOP. The
// peers were not silent: their messages are waiting to be read, and may end this mastership. A master that timed them
// out first would, with on_degraded = continue, lead alongside its successor.
func (r *Replica) afterPause() {
	for _, p := range r.peers {
		p.lastHeard = r.now
		p.probation.At = probation.Behind
	}
	r.takeover.hasLed(r.now)
}
