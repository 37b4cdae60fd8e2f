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

// Comes from: what a server that is out of the in-sync set acknowledges. Does: decides when
// writes wait for it again. Goes to: change.go, which proposes the roster with it.
//
// A server that no longer keeps up is behind again, whatever it was before. The trial is short for
// one that was in sync for long. Each time that it leaves soon after it was taken back the next
// trial lasts four times as long, so that a link which comes and goes stops writes less and less.

// slow reports whether writes go on with p, however slowly. Of one that stops them altogether it
// shows when that is over; a slow one has to prove it.
func (r *Replica) slow(p *peer) bool {
	return p.joined && p.state == health.Live && r.hangs(p) == 0 && !r.short(p, r.roomToCome(p)) && r.master.fills.id != p.id
}

// unforget ends the trial of a server that has to keep up for long before it is taken back.
func (r *Replica) unforget(ev Forget) {
	p := r.peer(ev.Server)
	switch {
	case r.role() != wire.RoleMaster:
		r.refuseElsewhere(ev.ID)
	case p == nil:
		r.refuse(ev.ID, health.Because(health.WhyNotMemberOf, append([]record.ServerID{ev.Server}, r.hard.State.MemberIDs()...)...))
	case inSync(&r.hard.State, p.id):
		r.result(Result{ID: ev.ID, Why: []health.Reason{{Why: health.WhyUnchanged}, health.Because(health.WhyIsInSync, p.id)}})
	default:
		p.back.Forgive()
		r.result(Result{ID: ev.ID})
	}
}

// keptOut are the servers out of sync by st that an operator forgot although they answered. Members
// records tell them to whoever is master next.
func (r *Replica) keptOut(st *wire.State) (list []record.ServerID) {
	for _, p := range r.peers {
		if p.back.KeptOut && !inSync(st, p.id) {
			list = append(list, p.id)
		}
	}
	return list
}

// hearHeld takes that from a record that the master sent.
func (r *Replica) hearHeld(rec *record.Record) {
	if rec.Kind != record.KindMembers && rec.Kind != record.KindEpoch {
		return
	}
	b, err := rec.Payload(nil)
	list, ok := roster.KeptOut(b, wire.MaxServers)
	if err != nil || !ok {
		return
	}
	if !slices.Equal(list, r.hard.KeptOut) {
		r.hard.KeptOut = list
		r.saveHard(nil)
	}
}

// readmit takes caught-up slaves back. A slave is first waited for, and proposed at a moment
// when it holds everything committed: from then on it holds every later commit too, so it is a
// true member before anyone calls it one.
func (r *Replica) readmit() {
	for _, p := range r.peers {
		if !r.master.inForce || inSync(r.state(), p.id) || inSync(&r.hard.State, p.id) || p.role != roster.Copy {
			continue
		}
		r.try(p)
	}
	if !r.master.serving || !r.master.lead.Settled() || r.master.leaving != nil {
		return
	}
	for _, p := range r.peers {
		if inSync(&r.hard.State, p.id) || p.back.At == probation.Behind || !p.back.Passed(r.seen(p)) || r.oldVote(p) {
			continue
		}
		p.back.At = probation.Awaited
		if r.hasCommitted(p.server()) {
			r.takeBack(p)
			return
		}
	}
}

// try moves a server that is out of sync between behind and on trial.
func (r *Replica) try(p *peer) {
	fit := p.joined && p.state == health.Live && !p.resyncing && !p.back.Stops && !r.short(p, r.roomToCome(p))
	if p.back.Try(r.seen(p), fit) {
		r.note(NoteFallsBehind, "peer", p.id.String(), "seq", uint64(p.durable))
	}
}

// seen is what a trial goes by.
func (r *Replica) seen(p *peer) *probation.Seen {
	return &probation.Seen{
		Now: time.Duration(r.now), Timeout: r.cfg.PeerTimeout, Live: r.now.Sub(p.since), Answered: time.Duration(p.answered),
		Durable: p.durable, Applied: p.applied, Last: r.last.Seq, Committed: r.commit,
	}
}

// oldVote reports whether a former life of p still votes: that goes first (tidyVotes).
func (r *Replica) oldVote(p *peer) bool {
	m, ok := r.hard.State.Member(p.id)
	return ok && m.Votes && m.Server != p.server()
}

// takeBack proposes the roster with p in sync, and voting.
func (r *Replica) takeBack(p *peer) {
	if r.propose(r.hard.State.Admit(p.server()), 0) == nil {
		p.back.Taken(time.Duration(r.now)) // it may leave before that is in force
		r.note(NoteAdmits, "peer", p.id.String(), "seq", uint64(p.durable), "incarnation", p.incarnation.String())
	}
}
