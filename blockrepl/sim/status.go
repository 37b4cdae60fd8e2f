package sim

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// These checks prove that status is truthful. No server reports healthy while a peer has long been silent or
// records have long been uncommitted, and the reported numbers are consistent.

// aware tracks how long a node has been in the conditions that its status must reflect after a grace period.
type aware struct {
	commit record.Seq // the commit number at the last check
	at     int64      // since when records above commit have waited while the status was healthy
	awake  int64      // when the server last started, or woke from a pause
	looked int64
	serves int64 // since when it has served as the master; 0: it does not
}

// checkStatus verifies n's status periodically.
func (s *Sim) checkStatus(n *node) {
	a := &n.aware
	gap := s.now - a.looked
	if gap < int64(statusEvery) || n.broken() {
		return
	}
	a.looked = s.now
	v := n.rep.Status(n.now())
	s.checkStalls(n, &v)
	if !v.Serving {
		a.serves = 0
	} else if a.serves == 0 {
		a.serves = s.now
	}
	if v.Applied > v.Committed || v.Checkpoint > v.Applied || v.Role == wire.RoleMaster && (v.Committed > v.Last || v.Durable > v.Last) {
		s.fail("status is true", "%v reports applied %d, committed %d, durable %d, last %d, checkpoint %d", n.id, v.Applied, v.Committed, v.Durable, v.Last, v.Checkpoint)
		return
	}
	if gap > 2*int64(statusEvery) || v.Committed != a.commit || v.Committed == v.Last || v.State != health.Healthy {
		a.commit = v.Committed
		a.at = s.now
	}
	if v.State != health.Healthy || gap > 2*int64(statusEvery) {
		s.unwellAt = max(s.unwellAt, s.now)
	}
	grace := statusLate*int64(n.timeout) + int64(time.Second/2) // the status counts whole seconds, so allow for rounding
	if v.State != health.Healthy || s.now-a.awake < grace {
		return
	}
	if v.Role == wire.RoleMaster && s.now-max(a.at, a.awake) > grace {
		s.fail("status is true", "%v is healthy; number %d waits for %v", n.id, v.Committed+1, time.Duration(s.now-a.at))
		return
	}
	for _, m := range s.nodes {
		if _, ok := v.Config.Member(m.id); !ok || m == n || v.Role != wire.RoleMaster && m.id != v.Config.Master() {
			continue
		}
		if away := s.now - s.lastContact(n, m); away > grace {
			s.fail("status is true", "%v is healthy; it cannot have heard %v for %v", n.id, m.id, time.Duration(away))
			return
		}
	}
}

// patient checks that no client waits for long while every server calls the volume healthy.
func (c *client) patient() {
	s := c.s
	if c.conn == nil || len(c.pending) == 0 {
		return
	}
	// Skip the check while frames may be lost, because a request is repeated only after half a second, and may be lost
	// again.
	if s.prof.lose > 0 && !s.calm {
		s.unwellAt = s.now
		return
	}
	for _, n := range s.nodes {
		// A full image counts as unhealthy here, because the real server's status reports it although the state
		// machine's does not.
		if !n.up || n.paused || n.broken() || n.sick == sickFull || n.slowTo > s.now || n.hungTo > s.now {
			s.unwellAt = max(s.unwellAt, s.now)
			return
		}
	}
	q := c.pending[0]
	if d := s.now - max(c.since, q.inv, s.unwellAt); d > patienceMax*int64(peerTimeout) {
		s.fail("status is true", "every server is healthy; client %d waits at %v for %v %d for %v", c.i, serverIDs[c.conn.node], q.kind, q.id, time.Duration(d))
	}
}

// checkTakeover is called when n takes over automatically. It fails the run if the faults are over and another master has been
// serving for a while.
func (s *Sim) checkTakeover(n *node) {
	st, _ := s.newest()
	m := s.nodes[index(st.Master())]
	if s.calm && s.now > s.calmAt+int64(leadingMost) && m != n && m.up && m.aware.serves != 0 && s.now > m.aware.serves+int64(leadingMost) {
		s.fail("a master that leads is left in peace", "%v takes over from %v, which has served for %v", n.id, m.id, time.Duration(s.now-m.aware.serves))
	}
}

// lastContact returns the latest time at which n can have received a message from m.
func (s *Sim) lastContact(n, m *node) int64 {
	at := s.now
	if !m.up {
		at = m.downAt
	}
	if s.blocked[m.i][n.i] {
		at = min(at, s.blockedAt[m.i][n.i])
	}
	return at
}
