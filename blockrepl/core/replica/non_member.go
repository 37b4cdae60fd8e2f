package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: status messages of servers not known to be members. Does: learns newer members from them, notifies
// servers that were removed while away, and checks whether such a server can be added. Goes to: setPeers, member.go.

// nonMember is a link to a server that is not known to be a member of the volume.
type nonMember struct {
	LinkUp
	statusMessage *wire.StatusMessage // the server's newest status message; nil: none yet
	since         Time
	lacks         bool // it reported that it has no such volume
}

func (r *Replica) onNonMember(id record.ServerID, session uint64, g *wire.StatusMessage) {
	r.learnMembers(g)
	i := slices.IndexFunc(r.nonMembers, func(s nonMember) bool { return s.Peer == id && s.Session == session })
	if i < 0 {
		return
	}
	r.nonMembers[i].statusMessage = g
	if m, belongs := g.State.Member(id); belongs && r.peer(id) == nil && r.forkedOff(id, g) {
		// Treat the server as a peer, because the operator can keep our side only if this server reports the split
		// brain too.
		r.setPeers(append(r.known(), m))
	}
	if st, ok := r.InForce(); ok && g.UUID == st.UUID && newer(st, &g.State) && contains(g.State.MemberIDs(), id) {
		// Tell the server that it was removed, by sending it the roster in force.
		r.out.Sends = append(r.out.Sends, Send{id, session, &wire.StateUpdate{State: *st}})
	}
}

// forkedOff reports whether a non-member is on the other side of a split brain, in which a server on either side was
// forced to lead.
func (r *Replica) forkedOff(id record.ServerID, g *wire.StatusMessage) bool {
	forced := len(g.State.Forks) > 0 || len(r.hard.State.Forks) > 0
	return forced && g.UUID == r.hard.State.UUID && r.volumeMismatch(g).Why == "" && !r.blank() && !r.removed() &&
		epochs.Parted(r.side(), epochs.SideOf(id, g))
}

// dismiss makes p a non-member again if it was a peer only because of a split brain that has now ended, and reports
// whether it did. Otherwise the master would readmit p.
func (r *Replica) dismiss(p *peer, g *wire.StatusMessage) bool {
	if r.master == nil {
		return false
	}
	r.setPeers(roster.Everyone(r.hard.State.Members, r.master.state.Members))
	if r.peer(p.id) != nil {
		return false
	}
	r.onNonMember(p.id, p.session, g)
	return true
}

// fromNonMember handles a non-member's messages other than its status message. A Join is refused explicitly, because
// its sender retries only after a reply.
func (r *Replica) fromNonMember(ev Received) {
	if m, ok := ev.Msg.(*wire.Leaving); ok && !m.Restart && !m.Failed {
		for i := range r.nonMembers {
			r.nonMembers[i].lacks = r.nonMembers[i].lacks || r.nonMembers[i].Session == ev.Session
		}
		r.mayCreate()
	}
	if j, ok := ev.Msg.(*wire.Join); ok {
		var members []record.ServerID
		for _, m := range r.members() {
			members = append(members, m.ID)
		}
		why := health.Fact(health.WhyNotAmong, r.cfg.Self, ev.Peer, members)
		r.out.Sends = append(r.out.Sends, Send{ev.Peer, ev.Session, &wire.Joined{Epoch: j.Epoch, Last: r.last, Reason: r.cfg.Say(why)}})
	}
}

// learnMembers adds as peers the members of a newer roster in the status message g. The master may be among them, if
// only this server accepted a roster that removed the master. A blank server learns the members even if it is no longer
// one of them, since its configuration may be as old as the volume.
func (r *Replica) learnMembers(g *wire.StatusMessage) {
	st := &g.State
	if _, ok := st.Member(r.cfg.Self); !ok && !r.blank() || g.UUID.IsZero() || r.volumeMismatch(g).Why != "" || !newer(st, &r.hard.State) {
		return
	}
	r.setPeers(roster.Everyone(r.known(), st.Members))
}

// known returns the peers as members.
func (r *Replica) known() (list []roster.Member) {
	for _, p := range r.peers {
		list = append(list, roster.Member{Server: p.server(), Role: p.role})
	}
	return list
}

// unconfirmed returns the servers of Config.Outside that have not yet denied having the volume. Creation waits for
// them, because an empty replacement of the creating server must not create the volume a second time. A server may be
// off, so each wait is bounded; next is the earliest deadline.
func (r *Replica) unconfirmed() (list []record.ServerID, next Time) {
	if len(r.awaited) > 0 { // only a new Await event ends this wait
		return r.awaited, r.now.Add(r.cfg.PeerTimeout)
	}
	for _, id := range r.cfg.Outside {
		until := r.startedAt.Add(min(outsideWait, outsideTimeouts*r.cfg.PeerTimeout))
		if i := slices.IndexFunc(r.nonMembers, func(s nonMember) bool { return s.Peer == id }); i >= 0 {
			s := &r.nonMembers[i]
			if s.lacks || s.statusMessage != nil {
				continue
			}
			until = s.since.Add(r.cfg.PeerTimeout)
		}
		if r.now < until && r.peer(id) == nil {
			list = append(list, id)
			if next == 0 || until < next {
				next = until
			}
		}
	}
	return list, next
}

func (r *Replica) onAwait(ev Await) {
	r.awaited = ev.Servers
	r.mayCreate()
}

// additionRefusal returns a known reason why a server cannot be added, or the zero Reason.
func (r *Replica) additionRefusal(id record.ServerID) health.Reason {
	i := slices.IndexFunc(r.nonMembers, func(s nonMember) bool { return s.Peer == id })
	if i < 0 || r.nonMembers[i].statusMessage == nil || r.nonMembers[i].statusMessage.UUID.IsZero() {
		return health.Reason{}
	}
	switch g := r.nonMembers[i].statusMessage; {
	case g.UUID != r.hard.State.UUID:
		return health.Because(health.WhyOtherVolume, id)
	case r.epoch().Less(g.State.Epoch): // the server has a newer epoch, so this master would end up following it
		return health.Because(health.WhyLedAlone, id)
	}
	return health.Reason{}
}

// NeededPeers appends to dst the servers whose links this replica needs. all is set if a server was forced to lead, and
// the replica then needs the links to all servers. A master that is no longer a member here must see this server's
// status, so that it does not add this server again (see additionRefusal).
func (r *Replica) NeededPeers(dst []record.ServerID) (ids []record.ServerID, all bool) {
	for _, p := range r.peers {
		dst = append(dst, p.id)
	}
	return dst, len(r.hard.State.Forks) > 0
}
