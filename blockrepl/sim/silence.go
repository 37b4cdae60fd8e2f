package sim

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: the link's own heartbeat, in schedules with Options.Quiescing. Does: reports a peer as silent, rightly or
// not, and gives the clients pauses in which the volume quiesces. Goes to: replica.Silent.

// drawQuiescing chooses the parameters of a schedule with Options.Quiescing. It makes faults rare enough for the volume
// to recover and quiesce between them.
func (s *Sim) drawQuiescing(opt Options) {
	if !opt.Quiescing {
		return
	}
	p := &s.prof
	r := s.dice.quiesce
	p.quiesceAfter = pick(r, peerTimeout/8, peerTimeout/2, 2*peerTimeout)
	p.silence = pick(r, peerTimeout/4, peerTimeout/4, peerTimeout)
	p.alarms = pick(r, 0, 0, 0.002)
	p.every = pick(r, peerTimeout/2, 2*peerTimeout, 5*peerTimeout)
	if opt.Length == 0 {
		p.length = max(p.length, 40*peerTimeout)
	}
}

// clientsAreIdle reports whether the clients are in one of the random pauses that let the volume quiesce.
func (s *Sim) clientsAreIdle() bool {
	if s.prof.quiesceAfter == 0 || s.calm {
		return false
	}
	if s.now >= s.idleNext {
		s.idleEnd = s.now + exp(s.dice.quiesce, 4*peerTimeout)
		s.idleNext = s.idleEnd + exp(s.dice.quiesce, peerTimeout/2)
	}
	return s.now < s.idleEnd
}

// listen tells n's state machine when its link to m falls silent, and when the silence ends. unheard means that nothing
// that m sends arrives.
func (s *Sim) listen(n, m *node, l *link, unheard bool) {
	k := l.end(n.i)
	if s.prof.quiesceAfter == 0 || !l.up[k] {
		return
	}
	if !unheard && (!m.paused || s.now >= m.pausedTo) {
		l.beat[k] = s.now
		s.hearOfHang(n, m, l)
	}
	quiet := time.Duration(s.now - max(l.beat[k], l.received[k]))
	if !s.calm && chance(s.dice.quiesce, s.prof.alarms) { // Raise a false alarm, as if the network had stalled.
		quiet = s.prof.silence
	}
	if quiet < s.prof.silence {
		quiet = 0
	}
	if silent := quiet > 0; silent != l.silent[k] {
		l.silent[k] = silent
		s.logf(n.i, "has heard nothing of %v for %v", m.id, quiet)
		n.post(replica.Silent{Peer: m.id, Session: l.session, For: quiet})
	}
}
