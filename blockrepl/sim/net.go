package sim

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
	"github.com/blockrepl/blockrepl/journal/record"
)

// link models one connection (a session) between two servers. Frames arrive in order until the link is cut, and each
// end learns of the cut at its own time. Only the frames that package wire calls safe are lost, duplicated or
// reordered. Each array has one element per end.
type link struct {
	session  uint64
	ends     [2]int8
	runs     [2]uint32
	up       [2]bool // between LinkUp and LinkDown
	closed   [2]bool
	last     [2]int64 // when the last in-order frame that this end has sent arrives
	received [2]int64
	held     [2][]wire.Message // sent by this end, waiting for the network
	stuck    [2]bool           // nothing more that this end sends arrives
	beat     [2]int64          // when this end last heard the link's heartbeat
	silent   [2]bool           // this end has reported that the heartbeat is missing

	hangsFor [2]time.Duration // what this end last heard about the journal of the other
	mergers  [2]detour.Merger // the records that this end awaits through relays
}

func (l *link) end(i int8) int {
	if l.ends[0] == i {
		return 0
	}
	return 1
}

func (s *Sim) link(session uint64) *link { return s.links[session-1] }

// dial is n's periodic check of its link to m. It opens a link if there is none, and closes one that has been silent
// for too long.
func (s *Sim) dial(n, m *node) {
	s.at(int64(20*time.Millisecond)+s.dice.net.Int64N(int64(60*time.Millisecond)), event{what: evDial, n: n.i, p: m.i})
	if !n.up || n.paused {
		return
	}
	n.watchJournal()
	if l := s.linkOf[n.i][m.i]; l != nil {
		k := l.end(n.i)
		// unheard means that nothing from m can arrive. Only then can the link be silent, because a real link's
		// keep-alive frames would otherwise get through.
		unheard := s.blocked[m.i][n.i] || l.stuck[1-k] || l.closed[1-k] || m.run != l.runs[1-k] || !m.up
		s.listen(n, m, l, unheard)
		if unheard && s.now-max(l.received[k], l.beat[k]) > 4*int64(peerTimeout) {
			s.closeSession(n, l.session)
			n.post(replica.LinkDown{Peer: m.id, Session: l.session, Reason: "silent"})
		}
		return
	}
	if n.i < m.i { // only one end needs to dial
		s.connect(n, m)
	}
}

// connectAll dials every peer, as a server does at startup.
func (s *Sim) connectAll(n *node) {
	for _, m := range s.nodes {
		if m != n {
			s.connect(n, m)
		}
	}
}

// connect opens a link, if both servers are up.
func (s *Sim) connect(n, m *node) {
	if !m.up || m.paused || s.blocked[n.i][m.i] || s.blocked[m.i][n.i] {
		return
	}
	if l := s.opening[n.i][m.i]; l != nil && l.runs[l.end(n.i)] == n.run && l.runs[l.end(m.i)] == m.run && l.closed == [2]bool{} && l.up != [2]bool{true, true} {
		return // Wait for the link that is being opened, because the two ends could disagree about which of two links is newer.
	}
	s.session++
	l := &link{session: s.session, ends: [2]int8{n.i, m.i}, runs: [2]uint32{n.run, m.run}}
	s.links = append(s.links, l)
	s.opening[n.i][m.i] = l
	s.opening[m.i][n.i] = l
	for _, e := range []*node{n, m} {
		e.after(s.latency(), event{what: evLinkUp, a: l.session})
	}
}

func (s *Sim) latency() int64 { return int64(30*time.Microsecond) + exp(s.dice.net, s.prof.latency) }

func (s *Sim) linkUp(n *node, ev *event) {
	l := s.link(ev.a)
	k := l.end(n.i)
	m := s.nodes[l.ends[1-k]]
	if l.closed[k] || l.closed[1-k] || m.run != l.runs[1-k] || !m.up {
		l.closed[k] = true
		return
	}
	if old := s.linkOf[n.i][m.i]; old != nil {
		s.closeSession(n, old.session)
	}
	l.up[k] = true
	l.received[k] = s.now
	s.linkOf[n.i][m.i] = l
	n.post(replica.LinkUp{Peer: m.id, Session: l.session, Incarnation: m.incarnation})
	if !s.blocked[m.i][n.i] {
		s.release(n, l, k)
	}
}

// release delivers to n, which is end k of link l, the frames that the network has held back.
func (s *Sim) release(n *node, l *link, k int) {
	held := l.held[1-k]
	l.held[1-k] = nil
	for _, msg := range held {
		if l.closed[k] {
			return // a damaged frame has closed the link
		}
		s.deliver(n, l, k, msg)
	}
}

// closeSession closes n's end of a link. The other end learns of it after a delay, unless the network is blocked.
func (s *Sim) closeSession(n *node, session uint64) {
	l := s.link(session)
	k := l.end(n.i)
	if l.closed[k] {
		return
	}
	l.closed[k] = true
	l.up[k] = false
	m := s.nodes[l.ends[1-k]]
	if s.linkOf[n.i][m.i] == l {
		s.linkOf[n.i][m.i] = nil
	}
	n.cursors[m.i] = cursor{}
	if !l.closed[1-k] && !s.blocked[n.i][m.i] {
		s.at(s.latency(), event{what: evLinkDown, n: m.i, run: l.runs[1-k], a: session})
	}
}

func (s *Sim) linkDown(n *node, ev *event) {
	l := s.link(ev.a)
	k := l.end(n.i)
	if l.closed[k] {
		return
	}
	s.closeSession(n, ev.a)
	n.post(replica.LinkDown{Peer: serverIDs[l.ends[1-k]], Session: l.session, Reason: "cut"})
}

// cutLinks closes n's end of all its links, because its process is gone. The peers learn of it soon. If silent is set,
// as after a power cut, they notice only when they time out.
func (s *Sim) cutLinks(n *node, silent bool) {
	for j := range s.nodes {
		l := s.linkOf[n.i][j]
		if l == nil {
			continue
		}
		k := l.end(n.i)
		l.closed[k] = true
		l.up[k] = false
		s.linkOf[n.i][j] = nil
		if !silent && !s.blocked[n.i][j] {
			s.at(s.latency(), event{what: evLinkDown, n: int8(j), run: l.runs[1-k], a: l.session})
			s.ended(int8(j), n.i, l.runs[1-k])
		}
	}
}

// ended tells node i that node j has exited, as a refused connection would. The report may be wrong or late.
func (s *Sim) ended(i, j int8, run uint32) {
	s.at(2*s.latency(), event{what: evPeerExited, n: i, p: j, run: run})
}

// safe reports whether the protocol tolerates that frame m is lost, duplicated or reordered.
func safe(m wire.Message) bool {
	switch m.(type) {
	case damaged:
		return false
	case *wire.Append, *wire.Ack, *wire.Request, *wire.Heartbeat, *wire.HeartbeatAck, *wire.ReadIndex, *wire.ReadIndexOK:
		return true
	case *wire.PassOn, *wire.Passed, *wire.Detour, *wire.Missed:
		return true
	}
	return false
}

// send schedules the arrival of msg at the other end of n's link. It may lose, duplicate, reorder or corrupt the frame.
func (s *Sim) send(n *node, session uint64, msg wire.Message) {
	l := s.link(session)
	k := l.end(n.i)
	if l.closed[k] || l.asksInVain(k, msg) {
		return
	}
	if len(streamed(msg)) > 0 && s.choked[n.i][l.ends[1-k]] {
		l.stuck[k] = true
	}
	if l.stuck[k] {
		return
	}
	if f, ok := msg.(*wire.Forward); ok {
		msg = copyForward(f)
	}
	msg = s.carry(n, msg)
	m := s.nodes[l.ends[1-k]]
	ev := event{what: evFrame, n: m.i, p: n.i, run: l.runs[1-k], a: session, msg: msg}
	r := s.dice.net
	p := &s.prof
	d := s.latency() + n.uplink.carry(s.now, msg)
	if safe(msg) && !s.calm {
		switch {
		case chance(r, p.lose):
			s.hit(fLose, n)
			return
		case chance(r, p.double):
			s.hit(fDouble, n)
			s.at(d+s.latency(), ev)
		case chance(r, p.overtake):
			s.hit(fOvertake, n)
			s.at(d+exp(r, 10*time.Millisecond), ev)
			return
		}
	}
	at := max(s.now+d, l.last[k])
	l.last[k] = at
	s.at(at-s.now, ev)
}

// copyForward returns a deep copy of a slave's forwarded writes, because the master modifies the records in place when
// it numbers them.
func copyForward(f *wire.Forward) *wire.Forward {
	c := &wire.Forward{Epoch: f.Epoch, Index: f.Index, Records: make([]*record.Record, len(f.Records))}
	for i, rec := range f.Records {
		c.Records[i] = &record.Record{Header: rec.Header, Raw: slices.Clone(rec.Raw)}
	}
	return c
}

// arrive delivers a frame to its receiver n, or holds the frame back while the network is blocked or the link is not up
// yet.
func (s *Sim) arrive(n *node, ev *event) {
	l := s.link(ev.a)
	k := l.end(n.i)
	if l.closed[k] {
		return
	}
	if s.blocked[ev.p][n.i] || !l.up[k] || len(l.held[1-k]) > 0 {
		l.held[1-k] = append(l.held[1-k], ev.msg.(wire.Message))
		return
	}
	s.deliver(n, l, k, ev.msg.(wire.Message))
}

func (s *Sim) deliver(n *node, l *link, k int, msg wire.Message) {
	l.received[k] = s.now
	from := l.ends[1-k]
	if n.takesDetour(l, msg) {
		return
	}
	switch m := msg.(type) {
	case damaged:
		s.broken(n, l, serverIDs[from], m)
	case *wire.HashQuery:
		n.answer(from, l.session, m)
	case *wire.ExtentData:
		n.copied(l.session, m)
	case *wire.Fetch:
		n.serveFetch(l.session, m)
	case *wire.Fetched:
		n.fetched(from, m)
	default:
		n.post(replica.Received{Peer: serverIDs[from], Session: l.session, Msg: msg})
	}
}

// block makes the network hold back the frames from node i to node j. If on is false, it delivers the held frames in
// order.
func (s *Sim) block(i, j int8, on bool) {
	if s.blocked[i][j] == on {
		return
	}
	s.blocked[i][j] = on
	if on {
		s.blockedAt[i][j] = s.now
		return
	}
	for _, l := range s.links {
		k := l.end(j)
		if l.ends[k] != j || l.ends[1-k] != i || len(l.held[1-k]) == 0 {
			continue
		}
		if l.up[k] && s.nodes[j].up && s.nodes[j].run == l.runs[k] {
			s.release(s.nodes[j], l, k)
		}
	}
}
