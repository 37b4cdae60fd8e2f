package sim

import (
	"cmp"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: a hung disk, in schedules with Options.Quiescing. Does: reports the hang as a real server does when its
// other volumes keep the journal busy, so that a quiescent volume learns of it too. Goes to: replica.Hung, on that
// server and on its peers.

// stall records whether a server's journal hangs, and what its state machine was last told about that. A restart resets
// it.
type stall struct {
	since    int64         // when the server first found the journal hanging; 0: it works
	reported time.Duration // the duration of the hang that the state machine was last told
}

// watchJournal tells n when its journal has hung for long enough, and when it answers again.
func (n *node) watchJournal() {
	s := n.s
	if s.prof.quiesceAfter == 0 {
		return
	}
	var hangsFor time.Duration
	if n.hungTo > s.now {
		n.stall.since = cmp.Or(n.stall.since, s.now)
		if limit := replica.HungTimeouts * n.timeout; s.now-n.stall.since > int64(limit) {
			hangsFor = limit
		}
	} else {
		n.stall.since = 0
	}
	if hangsFor != n.stall.reported {
		n.stall.reported = hangsFor
		s.logf(n.i, "finds that its journal hangs for %v", hangsFor)
		n.post(replica.Hung{Server: n.id, For: hangsFor})
	}
}

// hearOfHang tells n when m's journal has begun or ceased to hang, as the heartbeat of their link l would.
func (s *Sim) hearOfHang(n, m *node, l *link) {
	k := l.end(n.i)
	if l.hangsFor[k] == m.stall.reported {
		return
	}
	l.hangsFor[k] = m.stall.reported
	s.coverage.note(ntHangHeard)
	s.logf(n.i, "hears that the journal of %v hangs for %v", m.id, l.hangsFor[k])
	n.post(replica.Hung{Server: m.id, Session: l.session, For: l.hangsFor[k]})
}
