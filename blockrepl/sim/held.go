package sim

import "fmt"

// These checks prove that memory is bounded. A state machine's queues stay within the limits of package
// replica or of the shell's work in flight, and are empty at the end.

// holding checks n's queue lengths periodically.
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
		{"changes without a number", h.Pending + h.Sent - h.Found, heldOpsMax}, // Overfull bounds the others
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

// left describes n's leftover queue entries, or returns "". It tolerates reads of clients that moved away,
// and forwards stranded by a lost or reordered frame: a real connection does neither, and only the next
// Forward or the link's end reveals it.
func (s *Sim) left(n *node) string {
	if n.in.applied > 0 || n.in.stored > 0 {
		return "" // its loop has yet to handle those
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
