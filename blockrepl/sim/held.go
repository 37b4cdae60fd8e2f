package sim

import "fmt"

// These checks prove that memory is bounded. A state machine's queues stay within the limits of package replica, or
// within the work that its server has in flight, and are empty at the end of a run.

// holding fails the run if a queue of n's state machine exceeds its bound. It checks once in heldEvery rounds of n's
// loop.
func (s *Sim) holding(n *node) {
	n.looks++
	if n.looks%heldEvery != 0 || n.broken() {
		return
	}
	if what := n.rep.Overfull(); what != "" {
		s.fail("memory is bounded", "%v holds too many %s: %+v", n.id, what, n.rep.InFlight())
		return
	}
	h := n.rep.InFlight()
	for _, q := range []struct {
		what   string
		n, max int
	}{
		{"reads", h.Reads, len(n.rounds)},
		{"stores", h.Storing, len(n.journal.pending)},
		{"connections", h.Conns, n.opened + len(n.in.events)},
		// The changes that have a number (Found) are subtracted, because Replica.Overfull checks them.
		{"changes without a number", h.Pending + h.Sent - h.Found, heldOpsMax},
		{"lookups", h.Lookups, heldLookupsMax * len(s.nodes)},
		{"links to strangers", h.NonMembers, len(s.nodes)},
		{"samples of its length", h.Kept, heldSamplesMax},
	} {
		if q.n > q.max {
			s.fail("memory is bounded", "%v holds %d %s, of which there are %d at most: %+v", n.id, q.n, q.what, q.max, h)
			return
		}
	}
}

// left describes the entries that remain in the queues of n's state machine, or returns "" if there are none. It
// tolerates reads of clients that moved away. It also tolerates forwarded writes that wait because a frame was lost or
// reordered: a real connection does neither, and only the next Forward or the link's end would reveal it.
func (s *Sim) left(n *node) string {
	if n.in.applied > 0 || n.in.stored > 0 {
		return "" // n's loop has yet to handle finished disk operations
	}
	h := n.rep.InFlight()
	if s.prof.lose > 0 || s.prof.overtake > 0 {
		h.Pending = 0
		h.Sent = 0
	}
	if h.Window+h.Early+h.Lookups+h.Marks+h.Found+h.Pending+h.Sent > 0 {
		return fmt.Sprintf("%+v", h)
	}
	return ""
}
