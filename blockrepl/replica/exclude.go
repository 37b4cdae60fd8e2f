package replica

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: forget, and servers in sync that writes wait for in vain. Does: proposes a roster without
// them, as far as the volume's policy or people allow it:
//
//	suspend   people say so
//	majority  a majority of the voters accepts it
//	continue  likewise; the server loses its vote with that, so that of two servers one is a majority.
//	          Where too many are gone at once the master leads alone: a fork
//
// Goes to: change.go.

// hungParts: a server that answers and makes nothing durable is waited for that many
// times PeerTimeout. It may only be slow.
const hungParts = 5

// canAccept counts the voters of a roster that are likely to accept it, and how many must.
func (r *Replica) canAccept(ro *roster.Roster) (have, need int) {
	list := []roster.Server{r.me()}
	for _, p := range r.peers {
		if p.session != 0 && p.greeting != nil && p.state != health.Down && !p.back.Stops && r.lacksRosterFor(p) == 0 && r.hangs(p) == 0 {
			list = append(list, p.server())
		}
	}
	return r.master.lead.Enough(ro, list)
}

// bury notes which voters came back as other servers: their old lives elect nobody any more. A
// candidate must not go by that: what they had accepted may be newer than what it knows.
func (r *Replica) bury() {
	for _, m := range slices.Concat(r.hard.State.Members, r.master.state.Members) {
		p := r.peer(m.ID)
		if p == nil || p.greeting == nil || p.session == 0 || m.Incarnation.IsZero() {
			continue
		}
		if m.Server == p.server() {
			r.master.lead.Back(m.Server)
			continue
		}
		r.master.lead.Gone(m.Server)
		r.settle()
	}
}

// without gives a roster that lacks id in sync, with what votes it can have. Where these are too few and
// vote says that the server may lose its own, they may suffice.
func (r *Replica) without(id record.ServerID, vote bool) (next roster.Roster, have, need int) {
	next = r.hard.State.Drop(id, false)
	have, need = r.canAccept(&next)
	if have < need && vote && r.master.lead.Settled() {
		fewer := r.hard.State.Drop(id, true)
		if h, n := r.canAccept(&fewer); h >= n {
			return fewer, h, n
		}
	}
	return next, have, need
}

// leaveOut takes a server out of the in-sync set that writes wait for in vain, where people need not
// say so. What is refused now the next tick tries again.
func (r *Replica) leaveOut(p *peer, why ...health.Reason) {
	policy := r.policy()
	if policy == roster.Suspend || r.goes(p.id) || r.gap() != 0 && !p.needsCopy {
		return
	}
	next, have, need := r.without(p.id, policy == roster.Continue || p.needsCopy)
	switch enough := have >= need; {
	case enough && r.propose(next, 0) != nil, !enough && policy == roster.Majority:
		return
	case !enough && (!r.master.serving || !r.master.heir.IsZero()):
		return
	case !enough:
		r.goOnAlone(why)
		return
	case policy == roster.Continue:
		r.warn(NoteOnContinue, "server", p.id.String(), "reason", why)
	default:
		p.lost = why
	}
	p.back.Left(time.Duration(r.now), r.cfg.PeerTimeout)
}

// goOnAlone is what on_degraded = continue allows when no majority is left.
func (r *Replica) goOnAlone(why []health.Reason) {
	out := slices.DeleteFunc(roster.IDs(r.state().InSync), func(id record.ServerID) bool { return id == r.cfg.Self })
	r.warn(NoteOnContinue, "server", roster.Names(out), "reason", why)
	for _, id := range out {
		r.peer(id).back.Left(time.Duration(r.now), r.cfg.PeerTimeout)
	}
	r.leadAlone(false)
}

// policy is what people want in force. One that lets servers go counts when it is in force and not
// being taken back: whoever may be promoted by it knows of it then.
func (r *Replica) policy() roster.OnDegraded {
	in, next := r.state().OnDegraded, r.hard.State.OnDegraded
	switch {
	case in == next:
		return next
	case next == roster.Majority, in == roster.Majority && next == roster.Continue:
		return roster.Majority // which asks a majority in any case
	}
	return roster.Suspend
}

// leaveOutHung looks for a server that answers while its disk hangs. Where that is this
// one's nobody can be left out; it steps down when the others can go on.
func (r *Replica) leaveOutHung() {
	if r.policy() != roster.Majority {
		return
	}
	most := hungParts * r.cfg.PeerTimeout
	if d := r.diskHangsFor(); d > r.cfg.PeerTimeout {
		full := r.short(nil, SpaceReserve) // then it is not only slow
		if (d > most || full) && r.othersCan() {
			r.stepDown(health.Fact(health.WhyDiskSlow, d.Round(time.Second)))
		}
		return
	}
	for _, p := range r.peers {
		if r.lags(p) && r.now.Sub(p.last()) > most || r.lacksRoster(p) && r.now.Sub(max(r.master.changed, p.since)) > most {
			if at := r.gap(); at != 0 && at <= r.master.hole && r.othersCan() {
				r.failAt(at)
				return
			}
			r.leaveOut(p, health.Fact(health.WhyStoresNothing))
			return
		}
	}
}

// gap is a damaged record of this journal that this image lacks, and no server that follows has either; 0:
// there is none. To go on without the others would be the end of this server, which could apply nothing from
// there on. They need no such record to lead: it was not committed, or one of them has it that is away.
func (r *Replica) gap() record.Seq {
	at := max(r.master.hole, r.master.mending)
	for _, p := range r.peers {
		at = max(at, p.past.hole)
	}
	if at <= r.applied || slices.ContainsFunc(r.peers, func(p *peer) bool { return p.joined && p.durable >= at }) {
		return 0
	}
	return at
}

// othersCan reports whether a majority answers without this server, one in sync among it.
func (r *Replica) othersCan() bool {
	var list []roster.Server
	able := false
	for _, p := range r.peers {
		if p.greeting != nil && !r.silent(p) {
			list, able = append(list, p.server()), able || inSync(r.state(), p.id) && inSync(&r.hard.State, p.id)
		}
	}
	have, need := r.hard.State.Majority(list)
	return able && have >= need && r.state().OnDegraded == roster.Majority
}

// missing: a peer has no link or is silent, or it stops in order.
func (r *Replica) missing(p *peer, silent bool) {
	if p.back.Stops {
		r.leaveOut(p, health.Because(health.WhyStopping, p.id))
	} else if silent {
		r.leaveOut(p, p.reason)
	}
}

// tidyVotes takes the vote of a life that is over, and gives one to who follows again: one change at a
// time (rule 7). A copy votes while it is still resynced, or that would be hours in which no other
// server may fail.
func (r *Replica) tidyVotes() {
	if !r.master.serving || !r.master.lead.Settled() {
		return
	}
	for _, p := range r.peers {
		m, ok := r.hard.State.Member(p.id)
		if !ok || p.greeting == nil || p.state == health.Down {
			continue
		}
		switch {
		case m.Votes && m.Server != p.server() && !r.waited(p.id):
			m.Votes = false
		case m.Role != roster.Async && !m.Votes && !r.master.lead.Lacks(p.server()):
			m.Server, m.Votes = p.server(), true
		default:
			continue
		}
		next := r.hard.State.With(m)
		if have, need := r.canAccept(&next); have < need {
			continue
		}
		_ = r.propose(next, 0) // or with the next tick
		return
	}
}

// forget is people's word that writes no longer wait for a server.
func (r *Replica) forget(ev Forget) {
	if ev.Undo {
		r.unforget(ev)
		return
	}
	if newest := r.newest(); r.role() == wire.RoleCandidate && r.candidate.why == restarting && ev.Server != r.cfg.Self && inSync(newest, ev.Server) {
		r.forgetUnheard(ev)
		return
	}
	p := r.peer(ev.Server)
	switch {
	case r.role() != wire.RoleMaster:
		r.refuseElsewhere(ev.ID)
		return
	case ev.Server == r.cfg.Self:
		r.refuse(ev.ID, health.Because(health.WhyIsMaster, r.cfg.Self))
		return
	case p != nil && r.master.turns.Slow == ev.Server && !r.waited(ev.Server):
		r.forgetOutrun(ev)
		return
	case p == nil || !r.waited(ev.Server):
		r.refuse(ev.ID, health.Because(health.WhyIsOut, append([]record.ServerID{ev.Server}, roster.IDs(r.state().InSync)...)...))
		return
	case !inSync(r.state(), ev.Server) && !inSync(&r.hard.State, ev.Server) && p.back.At == probation.Awaited:
		r.refuse(ev.ID, health.Because(health.WhyChanging))
		return
	case r.goes(ev.Server): // already: answered with that, or when it is tried again (insist)
		r.master.asked = append(r.master.asked, asked{ev.ID, r.hard.State.Number, r.forgotten(p, &r.hard.State.Roster), ev.Force})
		return
	}
	slow := r.slow(p)
	if !r.exclude(p, ev) {
		return
	}
	if slow {
		p.back.Hold(time.Duration(r.now), r.cfg.PeerTimeout)
	} else {
		p.back.Left(time.Duration(r.now), r.cfg.PeerTimeout)
	}
}

// exclude proposes what forget asks for, or leads alone when it is forced; false: it is refused.
func (r *Replica) exclude(p *peer, ev Forget) bool {
	next, have, need := r.without(p.id, p.needsCopy || ev.Force)
	if have < need && !ev.Force {
		r.needsForce(ev, health.VotesOf(&next, have, need))
		return false
	}
	if have >= need && r.propose(next, ev.ID, r.forgotten(p, &next)...) == nil {
		r.master.asked[len(r.master.asked)-1].force = ev.Force
		return true
	}
	if !r.master.heir.IsZero() {
		r.refuse(ev.ID, health.Because(health.WhyHeir, r.master.heir))
		return false
	}
	r.leadAlone(false, ev.ID)
	return true
}

// insist lets this server lead alone where a forced change of the roster can no longer be accepted.
func (r *Replica) insist() {
	if r.master.lead.Settled() || !r.master.heir.IsZero() || !slices.ContainsFunc(r.master.asked, func(a asked) bool { return a.force }) {
		return
	}
	if have, need := r.canAccept(&r.hard.State.Roster); have < need {
		r.leadAlone(false)
	}
}

// needsWord reports whether to forget a server takes --force.
func (r *Replica) needsWord(p *peer) bool {
	_, have, need := r.without(p.id, p.needsCopy)
	return have < need
}

// forgetUnheard lets a candidate begin without a server in sync that has not promised. With a
// majority's promises that one cannot lead by itself, but people may have promoted it. One that
// answers and has lost its data leads nobody.
func (r *Replica) forgetUnheard(ev Forget) {
	have, need := r.candidate.vote.Votes()
	lost := r.pledge(ev.Server) != nil && !r.counts(ev.Server)
	if (have < need || !lost) && !ev.Force {
		r.needsForce(ev, health.VotesOf(r.candidate.vote.Newest(), have, need))
		return
	}
	if have < need {
		r.leadAlone(false, ev.ID)
		return
	}
	r.letGo = append(r.letGo, ev.Server)
	r.result(Result{ID: ev.ID, Why: barred(ev.Server)})
}

// barred is what people are told of servers that lack, or are going to lack, what is acknowledged.
func barred(list ...record.ServerID) []health.Reason {
	if len(list) == 0 {
		return nil
	}
	return []health.Reason{{Why: health.WhyBarred, Servers: list}}
}

// forgotten is what people are told who forget a server; next is the roster without it. One that answers is a
// good copy, and may be the last beside this server's.
func (r *Replica) forgotten(p *peer, next *roster.Roster) []health.Reason {
	told := barred(p.id)
	if p.state != health.Down && !p.needsCopy && leavesOneCopy(&r.state().Roster, next) {
		return append([]health.Reason{health.Because(health.WhyOneCopy, r.cfg.Self)}, told...)
	}
	return told
}

// mayChange reports whether this server can change the roster, or refuses.
func (r *Replica) mayChange(command uint64) bool {
	switch {
	case r.role() != wire.RoleMaster:
		r.refuseElsewhere(command)
	case !r.master.serving:
		r.refuse(command, r.facts().Awaits()...)
	default:
		return true
	}
	return false
}

// refuseElsewhere refuses what only a master can do.
func (r *Replica) refuseElsewhere(command uint64) {
	switch m := r.hard.State.Master(); {
	case m == r.cfg.Self:
		r.refuse(command, health.Because(health.WhyBecoming))
	case m.IsZero():
		r.refuse(command, health.Because(health.WhyBlank))
	default:
		r.result(Result{ID: command, Err: &ElsewhereError{m}})
	}
}

// needsForce asks people for their word that no server leads which this one cannot see.
func (r *Replica) needsForce(ev Forget, votes health.Reason) {
	r.result(Result{ID: ev.ID, Err: ErrNeedsFlag, Why: []health.Reason{votes, health.Because(health.WhyNeedsForce, ev.Server)}})
}

func (r *Replica) refuse(command uint64, why ...health.Reason) {
	r.result(Result{ID: command, Err: ErrRefused, Why: why})
}
