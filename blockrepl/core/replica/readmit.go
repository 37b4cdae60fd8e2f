package replica

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: acknowledgements of out-of-sync servers. Does: decides when writes wait for such a server
// again. Goes to: change.go, which proposes its readmission.
//
// A server that stops keeping up starts over. Probation is short after a long time in sync, and quadruples
// whenever the server leaves soon after a readmission, so a flapping link blocks writes less and less often.

// makesProgress reports whether writes make any progress with p, which the operator is excluding. A server that was
// merely slow gets a long probation before it is readmitted; a server that had stalled may return as soon as it
// responds.
func (r *Replica) makesProgress(p *peer) bool {
	return p.joined && p.state == health.Live && r.hangs(p) == 0 && !r.short(p, r.spaceToRejoin(p)) && r.master.imageWait.id != p.id
}

// unforget undoes a Forget command: it clears the server's probation penalty, so that the server is readmitted as soon
// as it keeps up.
func (r *Replica) unforget(ev Forget) {
	p := r.peer(ev.Server)
	switch {
	case r.role() != wire.RoleMaster:
		r.refuseElsewhere(ev.ID)
	case p == nil:
		r.refuse(ev.ID, health.Because(health.WhyNotMemberOf, append([]record.ServerID{ev.Server}, r.hard.State.MemberIDs()...)...))
	case inSync(&r.hard.State, p.id):
		r.result(Result{ID: ev.ID, Why: []health.Reason{{Why: health.WhyUnchanged}, health.Because(health.WhyIsInSync, p.id)}})
	case ev.DryRun:
		r.result(Result{ID: ev.ID})
	default:
		p.probation.Forgive()
		r.result(Result{ID: ev.ID})
	}
}

// keptOut returns the servers outside st's in-sync set that the operator excluded while they were responsive.
// Members records pass the list to the next master.
func (r *Replica) keptOut(st *wire.State) (list []record.ServerID) {
	for _, p := range r.peers {
		if p.probation.KeptOut && !inSync(st, p.id) {
			list = append(list, p.id)
		}
	}
	return list
}

// learnKeptOut saves the list of servers that the operator keeps out of sync, if rec is a members or epoch record,
// which carries that list.
func (r *Replica) learnKeptOut(rec *record.Record) {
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

// readmit returns caught-up slaves to the in-sync set. Writes first start to wait for the slave, and it is
// proposed once it holds every committed record. It is therefore truly in sync before any roster says so
// (rule M6).
func (r *Replica) readmit() {
	for _, p := range r.peers {
		if !r.master.inForce || inSync(r.state(), p.id) || inSync(&r.hard.State, p.id) || p.role != roster.Copy {
			continue
		}
		r.updateProbation(p)
	}
	if !r.master.serving || !r.master.lead.Settled() || r.master.handover != nil {
		return
	}
	for _, p := range r.peers {
		if inSync(&r.hard.State, p.id) || p.probation.At == probation.Behind || !p.probation.Passed(r.probationFacts(p)) || r.oldVote(p) {
			continue
		}
		next, ok := r.admission(p)
		if !ok {
			p.probation.At = probation.Behind // p cannot be admitted yet, so writes must not wait for it
			continue
		}
		p.probation.At = probation.Awaited
		if r.hasCommitted(p.server()) {
			r.proposeAdmission(p, next)
			return
		}
	}
}

// updateProbation tracks whether an out-of-sync peer keeps up with the writes, which it must do for a while before it
// is readmitted.
func (r *Replica) updateProbation(p *peer) {
	fit := p.joined && p.state == health.Live && !p.hung && !p.resyncing && !p.probation.Stops && !r.short(p, r.spaceToRejoin(p))
	if p.probation.Try(r.probationFacts(p), fit) {
		r.note(NoteFallsBehind, "peer", p.id.String(), "seq", uint64(p.durable))
	}
	if r.awaitsBeat(p) {
		r.wake(r.now.Add(beatIntervalMin))
	}
}

// awaitsBeat reports whether the probation of p began after the last heartbeat, and still needs a heartbeat's answer.
// The next heartbeat is then sent early, so that a copy of an idle volume is in sync at once.
func (r *Replica) awaitsBeat(p *peer) bool {
	return p.probation.AwaitsBeat(time.Duration(r.master.beatAt))
}

// probationFacts collects the positions and times from which package probation judges whether p keeps up.
func (r *Replica) probationFacts(p *peer) *probation.Seen {
	return &probation.Seen{
		Now: time.Duration(r.now), Timeout: r.cfg.PeerTimeout, Live: r.now.Sub(p.since), Answered: time.Duration(p.answeredBeat),
		Durable: p.durable, Applied: p.applied, Last: r.last.Seq, Committed: r.commit,
	}
}

// oldVote reports whether an earlier incarnation of p still has a vote, which updateVotes must revoke first.
func (r *Replica) oldVote(p *peer) bool {
	m, ok := r.hard.State.Member(p.id)
	return ok && m.Votes && m.Server != p.server()
}

// proposeAdmission proposes the roster that admits p to the in-sync set. In a move, the roster may instead only prepare
// for that admission.
func (r *Replica) proposeAdmission(p *peer, next roster.Roster) {
	if r.propose(next, 0) == nil && next.HasInSync(p.id) {
		p.probation.Taken(time.Duration(r.now)) // note it now, because p may leave before the roster is in force
		r.note(NoteAdmits, "peer", p.id.String(), "seq", uint64(p.durable), "incarnation", p.incarnation.String())
	}
}
