package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
)

// tick looks at the clock on every role.
func (r *Replica) tick() {
	r.meet()
	r.askSides()
	r.departed()
	r.tickSurvey()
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
}

// tickCandidate asks again: a promise may have been lost on its way. Who gave one a while ago may have
// promised another server since, and follow that: this one waits for somebody in vain then, and with
// people's word would lead beside it.
func (r *Replica) tickCandidate() {
	c := r.candidate
	if c.late(r.now) {
		r.stepDown(health.Fact(health.WhyCreationLate))
		return
	}
	if c.retry != 0 && r.now >= c.retry {
		again := *c
		r.beginCandidacy(&again)
		return
	}
	if !c.own && c.why == promoting && r.now >= c.give && c.command != 0 {
		r.notElected(health.Reason{Why: health.WhyDiskHangs, For: r.diskHangsFor(), Seq: r.durable})
	}
	if r.now.Sub(c.asked) < r.cfg.PeerTimeout/4 {
		return
	}
	c.asked = r.now
	for _, p := range r.peers {
		if p.greeting != nil && (p.promise == nil || r.now.Sub(p.pledged) >= r.cfg.PeerTimeout) {
			r.askPromise(p)
		}
	}
}

// woke is called when no event was taken for so long that the process was paused
// itself: a machine was suspended, a guest migrated, somebody sent SIGSTOP. Then
// it was not the peers who were silent, and what they sent meanwhile waits to be
// read; it may be that this mastership is over. A master that judged them first
// would, with on_degraded = continue, go on alone beside its successor.
func (r *Replica) woke() {
	for _, p := range r.peers {
		p.lastHeard, p.back.At = r.now, probation.Behind
	}
	r.takeover.hasLed(r.now)
}
