package sim

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server's start, in some schedules. Does: misconfigures one server at a time until its next start, with
// a different creator of the volume or a missing member, but never after the faults have stopped. Goes to: the state
// machine's Config, which matters only while a server has never had the volume.
//
// The member list never shrinks to one server, because that server would create its own volume. Nor does it shrink in
// schedules with init, because init would create the volume without the missing member.

// config returns the replica's configuration.
func (n *node) config() replica.Config {
	p := &n.s.prof
	var uuid record.VolumeID
	for i := range uuid {
		uuid[i] = byte(n.s.dice.node.Uint32())
	}
	uuid[0] |= 1
	members := roster.Members(roster.Copy, serverIDs[:p.nodes]...)
	if p.witness {
		members[p.nodes-1].Role = roster.Witness
	}
	var absent []roster.Server
	if n.run == 1 { // A server knows the absent members only in its first run.
		absent = n.s.absent
	}
	return replica.Config{
		Absent: absent, Self: n.id, Incarnation: n.incarnation, PeerTimeout: n.timeout,
		First: serverIDs[0], EpochsKept: p.clients, Linger: p.linger, QuiesceAfter: p.quiesceAfter, OpBase: n.s.dice.node.Uint64() >> 16,
		Create: wire.State{
			Roster: roster.Roster{Members: members, Options: roster.Options{OnDegraded: p.policy, Keep: p.keep}},
			Size:   int64(p.sectors) * sectorBytes, Shared: p.shared, Name: "vol", UUID: uuid,
		},
	}
}

// drawAbsent chooses the members that are absent when the volume is created, and that start late. The creating server
// knows the incarnation of some of them.
func (s *Sim) drawAbsent(opt Options) {
	if !opt.Absent || s.prof.init {
		return
	}
	r := s.dice.absent
	for _, i := range r.Perm(len(s.nodes) - 1)[:(len(s.nodes)-1)/2] {
		n := s.nodes[i+1]
		s.absent = append(s.absent, roster.Server{ID: n.id, Incarnation: pick(r, n.incarnation, n.incarnation, record.Incarnation{})})
	}
}

// drawTimeout picks the next run's peer_timeout, as if the operator were changing it server by server.
func (n *node) drawTimeout() {
	was := n.timeout
	n.timeout = peerTimeout
	if n.s.prof.uneven {
		n.timeout = pick(n.s.dice.time, peerTimeout/2, peerTimeout, 2*peerTimeout, 4*peerTimeout)
	}
	if was != 0 && n.timeout != was {
		n.s.hit(fUneven, n)
	}
}

// misconfigure sometimes changes c, the configuration with which n starts, so that it differs from those of the other
// servers.
func (s *Sim) misconfigure(n *node, c *replica.Config) {
	if s.misconfigured == n {
		s.misconfigured = nil
	}
	r := s.dice.conf
	if s.prof.differ == 0 || s.calm || s.misconfigured != nil || !chance(r, s.prof.differ) {
		return
	}
	members := c.Create.Members
	switch other := members[r.IntN(len(members))].ID; {
	case len(members) > 2 && !s.prof.init && other != n.id && r.IntN(2) == 0:
		c.Create.Members = slices.DeleteFunc(members, func(m roster.Member) bool { return m.ID == other })
		if other == c.First {
			c.First = c.Create.Members[0].ID
		}
	case other != c.First:
		c.First = other
	default:
		return
	}
	s.misconfigured = n
	s.coverage.note(ntDiffer)
	s.logf(n.i, "is configured with %v, which %v creates", c.Create.MemberIDs(), c.First)
}

// configure restarts the misconfigured server, if there is one, so that all configurations are equal again.
func (s *Sim) configure() {
	if n := s.misconfigured; n != nil && n.up {
		s.crash(n, false)
		s.at(0, event{what: evStart, n: n.i})
	}
}
