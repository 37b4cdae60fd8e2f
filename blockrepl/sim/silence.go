package sim

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: the link's own heartbeat, in schedules with Options.Restful. Does: reports a silent peer, rightly or
// not, and gives the clients pauses in which the volume rests. Goes to: replica.Silent.

// drawRestful makes faults rare enough for the volume to heal and rest between them.
func (s *Sim) drawRestful(opt Options) {
	if !opt.Restful {
		return
	}
	p, r := &s.prof, s.dice.rest
	p.restAfter = pick(r, peerTimeout/8, peerTimeout/2, 2*peerTimeout)
	p.silence = pick(r, peerTimeout/4, peerTimeout/4, peerTimeout)
	p.alarms = pick(r, 0, 0, 0.002)
	p.every = pick(r, peerTimeout/2, 2*peerTimeout, 5*peerTimeout)
	if opt.Length == 0 {
		p.length = max(p.length, 40*peerTimeout)
	}
}

// inLull reports whether the clients send nothing new for now.
func (s *Sim) inLull() bool {
	if s.prof.restAfter == 0 || s.calm {
		return false
	}
	if s.now >= s.lullNext {
		s.lullEnd = s.now + exp(s.dice.rest, 4*peerTimeout)
		s.lullNext = s.lullEnd + exp(s.dice.rest, peerTimeout/2)
	}
	return s.now < s.lullEnd
}

// listen tells n when its link to m falls silent, and when that ends. dumb means that nothing of m arrives.
func (s *Sim) listen(n, m *node, l *link, dumb bool) {
	k := l.end(n.i)
	if s.prof.restAfter == 0 || !l.up[k] {
		return
	}
	if !dumb && (!m.paused || s.now >= m.pausedTo) {
		l.beat[k] = s.now
		s.hearOfHang(n, m, l)
	}
	quiet := time.Duration(s.now - max(l.beat[k], l.received[k]))
	if !s.calm && chance(s.dice.rest, s.prof.alarms) { // the network has stalled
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
