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

// Comes from: the forget command, and in-sync servers that block writes. Does: proposes a roster without
// them, if the volume's policy allows it:
//
//	suspend   only on the operator's command
//	majority  if a majority of the voters accepts it
//	continue  always. If necessary the server loses its vote, so that one of two servers is a majority.
//	          If too many are gone at once, the master leads alone, creating a fork.
//
// Goes to: change.go.

// canAccept returns how many voters of a roster are likely to accept it, and how many must accept it.
func (r *Replica) canAccept(ro *roster.Roster) (have, need int) {
	return r.master.lead.Enough(ro, r.responsive())
}

// responsive returns the servers that are likely to accept a roster, including this one.
func (r *Replica) responsive() []roster.Server {
	list := []roster.Server{r.me()}
	for _, p := range r.peers {
		if p.session != 0 && p.statusMessage != nil && p.state != health.Down && !p.probation.Stops && r.lacksRosterFor(p) == 0 && r.hangs(p) == 0 && !p.hung {
			list = append(list, p.server())
		}
	}
	return list
}

// retireIncarnations records which voters came back with a new incarnation, since the old one can never vote
// again. A candidate must not rely on this: the old incarnation may have accepted a roster that the candidate
// has not seen.
func (r *Replica) retireIncarnations() {
	for _, m := range slices.Concat(r.hard.State.Members, r.master.state.Members) {
		p := r.peer(m.ID)
		if p == nil || p.statusMessage == nil || p.session == 0 || m.Incarnation.IsZero() {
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

// without returns a roster that excludes id, with the votes available and needed for it. If vote is true, id
// also loses its vote where that makes the remaining votes sufficient.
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

// autoExclude excludes a server that blocks writes, if the policy allows that without the operator. The next
// tick retries a refused proposal.
func (r *Replica) autoExclude(p *peer, why ...health.Reason) {
	policy := r.policy()
	if policy == roster.Suspend || r.dropped(p.id) || r.gap() != 0 && !p.needsCopy {
		return
	}
	next, have, need := r.without(p.id, policy == roster.Continue || p.needsCopy)
	switch enough := have >= need; {
	case enough && r.propose(next, 0) != nil, !enough && policy == roster.Majority:
		return
	case !enough && (!r.master.serving || !r.master.handoverTarget.IsZero()):
		return
	case !enough:
		r.continueAlone(why)
		return
	case policy == roster.Continue:
		r.warn(NoteOnContinue, "server", p.id.String(), "reason", why)
	default:
		p.excludeReasons = why
	}
	p.probation.Left(time.Duration(r.now), r.cfg.PeerTimeout)
}

// continueAlone makes this master the only server in sync and continues without a majority, at the risk of a split
// brain. The policy on_degraded = continue allows that when no majority is left.
func (r *Replica) continueAlone(why []health.Reason) {
	out := slices.DeleteFunc(roster.IDs(r.state().InSync), func(id record.ServerID) bool { return id == r.cfg.Self })
	r.warn(NoteOnContinue, "server", roster.Names(out), "reason", why)
	for _, id := range out {
		r.peer(id).probation.Left(time.Duration(r.now), r.cfg.PeerTimeout)
	}
	r.leadAlone(false)
}

// policy returns the effective policy. A policy that permits exclusions applies only while it is in force and
// not being revoked, so that every promotable server knows of it.
func (r *Replica) policy() roster.OnDegraded {
	in := r.state().OnDegraded
	next := r.hard.State.OnDegraded
	switch {
	case in == next:
		return next
	case next == roster.Majority, in == roster.Majority && next == roster.Continue:
		return roster.Majority // safe during the change, because this policy always requires a majority
	}
	return roster.Suspend
}

// excludeHung excludes a peer that responds while its disk hangs. If our own disk hangs, no roster can be
// stored, so the master steps down provided the others can continue.
func (r *Replica) excludeHung() {
	if r.policy() != roster.Majority {
		return
	}
	most := HungTimeouts * r.cfg.PeerTimeout
	if d := r.diskHangsFor(); d > r.cfg.PeerTimeout {
		full := r.short(nil, SpaceReserve) // a full disk will not recover as a slow one may, so do not wait
		if (d > most || full) && r.peersCanElect() {
			r.stepDown(health.Fact(health.WhyDiskSlow, d.Round(time.Second)))
			for _, p := range r.peers { // the status message makes the peers take over early; see detectStepDown
				r.send(p, r.statusMessage())
			}
		}
		return
	}
	for _, p := range r.peers {
		if r.wouldBlockWrites(p) || r.blocksWrites(p) && r.now.Sub(p.last()) > most || r.lacksRoster(p) && r.now.Sub(max(r.master.proposedAt, p.since)) > most {
			if at := r.gap(); at != 0 && at <= r.master.hole && r.peersCanElect() {
				r.failAt(at)
				return
			}
			r.autoExclude(p, health.Fact(health.WhyStoresNothing))
			return
		}
	}
}

// gap returns the number of a damaged journal record that neither this image nor any joined peer holds, or 0. Excluding
// peers would then leave only this server, which cannot apply past the record. The peers can lead without our copy of
// the record: either it was never committed, or an absent peer holds it.
func (r *Replica) gap() record.Seq {
	at := max(r.master.hole, r.master.mending)
	for _, p := range r.peers {
		at = max(at, p.failedMatch.hole)
	}
	if at <= r.applied || slices.ContainsFunc(r.peers, func(p *peer) bool { return p.joined && p.durable >= at }) {
		return 0
	}
	return at
}

// peersCanElect reports whether the responsive peers could elect a master: they form a majority and one is in
// sync.
func (r *Replica) peersCanElect() bool {
	var list []roster.Server
	able := false
	for _, p := range r.peers {
		if p.statusMessage != nil && !r.silent(p) && !p.hung {
			list = append(list, p.server())
			able = able || inSync(r.state(), p.id) && inSync(&r.hard.State, p.id)
		}
	}
	have, need := r.hard.State.Majority(list)
	return able && have >= need && r.state().OnDegraded == roster.Majority
}

// excludeIfAbsent tries to exclude a peer that is silent or stopping gracefully.
func (r *Replica) excludeIfAbsent(p *peer, silent bool) {
	if p.probation.Stops {
		r.autoExclude(p, health.Because(health.WhyStopping, p.id))
	} else if silent {
		r.autoExclude(p, p.reason)
	}
}

// updateVotes revokes the vote of a replaced incarnation, or grants one to a member that follows again, one
// change at a time (rule R7). A copy votes even during its resync. Otherwise the volume could not survive
// another failure for hours.
func (r *Replica) updateVotes() {
	if !r.master.serving || !r.master.lead.Settled() {
		return
	}
	for _, p := range r.peers {
		m, ok := r.hard.State.Member(p.id)
		if !ok || p.statusMessage == nil || p.state == health.Down || r.incoming(p) {
			continue
		}
		switch {
		case m.Votes && m.Server != p.server() && !r.writesWaitFor(p.id):
			m.Votes = false
		case m.Role != roster.Async && !m.Votes && !r.master.lead.Lacks(p.server()):
			m.Server = p.server()
			m.Votes = true
		default:
			continue
		}
		next := r.hard.State.With(m)
		if have, need := r.canAccept(&next); have < need {
			continue
		}
		_ = r.propose(next, 0) // if the proposal fails, the next tick retries
		return
	}
}

// forget handles the operator's command to exclude a server.
func (r *Replica) forget(ev Forget) {
	if ev.Undo {
		r.unforget(ev)
		return
	}
	if newest := r.newest(); r.role() == wire.RoleCandidate && r.candidate.why == restarting && ev.Server != r.cfg.Self && inSync(newest, ev.Server) {
		r.forgetUnpromised(ev)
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
	case p != nil && r.master.throttle.Slow == ev.Server && !r.writesWaitFor(ev.Server):
		r.forgetThrottling(ev)
		return
	case p == nil || !r.writesWaitFor(ev.Server):
		r.refuse(ev.ID, health.Because(health.WhyIsOut, append([]record.ServerID{ev.Server}, roster.IDs(r.state().InSync)...)...))
		return
	case !inSync(r.state(), ev.Server) && !inSync(&r.hard.State, ev.Server) && p.probation.At == probation.Awaited:
		r.refuse(ev.ID, health.Because(health.WhyChanging))
		return
	case ev.DryRun:
		r.planExclusion(p, ev)
		return
	case r.dropped(ev.Server): // already proposed: reply once that roster is in force or forced (forceIfStuck)
		r.master.commands = append(r.master.commands, rosterCommand{ev.ID, r.hard.State.Number, r.forgetWarnings(p, &r.hard.State.Roster), ev.Force})
		return
	}
	slow := r.makesProgress(p)
	if !r.exclude(p, ev) {
		return
	}
	if slow {
		p.probation.KeepOut(time.Duration(r.now), r.cfg.PeerTimeout)
	} else {
		p.probation.Left(time.Duration(r.now), r.cfg.PeerTimeout)
	}
}

// planExclusion answers the dry run of the operator's command to exclude p from the in-sync set. It gives the refusal
// or the warnings that the real command would give.
func (r *Replica) planExclusion(p *peer, ev Forget) {
	next, have, need := r.without(p.id, p.needsCopy || ev.Force)
	if have < need && !ev.Force {
		r.needsForce(ev, health.VotesOf(&next, have, need))
		return
	}
	r.result(Result{ID: ev.ID, Why: r.forgetWarnings(p, &next)})
}

// exclude carries out the operator's command to take p out of the in-sync set. It proposes a roster (membership)
// without p, or leads alone if forced to. It returns false if it refused the command.
func (r *Replica) exclude(p *peer, ev Forget) bool {
	next, have, need := r.without(p.id, p.needsCopy || ev.Force)
	if have < need && !ev.Force {
		r.needsForce(ev, health.VotesOf(&next, have, need))
		return false
	}
	if have >= need && r.propose(next, ev.ID, r.forgetWarnings(p, &next)...) == nil {
		r.master.commands[len(r.master.commands)-1].force = ev.Force
		return true
	}
	if !r.master.handoverTarget.IsZero() {
		r.refuse(ev.ID, health.Because(health.WhyHandoverTarget, r.master.handoverTarget))
		return false
	}
	r.leadAlone(false, ev.ID)
	return true
}

// forceIfStuck leads alone when a change requested with --no-majority can no longer reach a majority.
func (r *Replica) forceIfStuck() {
	if r.master.lead.Settled() || !r.master.handoverTarget.IsZero() || !slices.ContainsFunc(r.master.commands, func(a rosterCommand) bool { return a.force }) {
		return
	}
	if have, need := r.canAccept(&r.hard.State.Roster); have < need {
		r.leadAlone(false)
	}
}

// requiresForce reports whether excluding p requires --no-majority.
func (r *Replica) requiresForce(p *peer) bool {
	_, have, need := r.without(p.id, p.needsCopy)
	return have < need
}

// forgetUnpromised allows a candidate to begin without an in-sync server that has not promised. Even with a
// majority this requires --no-majority, because the operator may have promoted that server. The exception is a
// server that responds and has lost its data, which cannot be leading.
func (r *Replica) forgetUnpromised(ev Forget) {
	have, need := r.candidate.vote.Votes()
	lost := r.promiseOf(ev.Server) != nil && !r.promiseCounts(ev.Server)
	if (have < need || !lost) && !ev.Force {
		r.needsForce(ev, health.VotesOf(r.candidate.vote.Newest(), have, need))
		return
	}
	if ev.DryRun {
		r.result(Result{ID: ev.ID, Why: barred(ev.Server)})
		return
	}
	if have < need {
		r.leadAlone(false, ev.ID)
		return
	}
	r.givenUp = append(r.givenUp, ev.Server)
	r.result(Result{ID: ev.ID, Why: barred(ev.Server)})
}

// barred returns the warning that these servers lack, or will lack, acknowledged writes.
func barred(list ...record.ServerID) []health.Reason {
	if len(list) == 0 {
		return nil
	}
	return []health.Reason{{Why: health.WhyBarred, Servers: list}}
}

// forgetWarnings returns the warnings for a Forget command that excludes p and results in roster next. It adds a
// warning if p still responds and only the master's copy would remain, because p is then the last other good copy.
func (r *Replica) forgetWarnings(p *peer, next *roster.Roster) []health.Reason {
	details := barred(p.id)
	if p.state != health.Down && !p.needsCopy && leavesOneCopy(&r.state().Roster, next) {
		return append([]health.Reason{health.Because(health.WhyOneCopy, r.cfg.Self)}, details...)
	}
	return details
}

// mayChange reports whether this server can change the roster. If not, it refuses the command.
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

// refuseElsewhere refuses a command that only the master can carry out.
func (r *Replica) refuseElsewhere(command uint64) {
	m := r.hard.State.Master()
	// An emptied server has no roster of its own, so name the master that its peers know. The server may need this very
	// command to rejoin.
	if known := r.newest().Master(); r.blank() && known != r.cfg.Self {
		m = known
	}
	switch {
	case m == r.cfg.Self:
		r.refuse(command, health.Because(health.WhyBecoming))
	case m.IsZero():
		r.refuse(command, health.Because(health.WhyBlank))
	default:
		r.result(Result{ID: command, Err: &ElsewhereError{m}})
	}
}

// needsForce refuses a Forget command that lacks --no-majority, by which the operator asserts that no unreachable server
// leads.
func (r *Replica) needsForce(ev Forget, votes health.Reason) {
	r.result(Result{ID: ev.ID, Err: ErrNeedsFlag, Why: []health.Reason{votes, health.Because(health.WhyNeedsForce, ev.Server)}})
}

func (r *Replica) refuse(command uint64, why ...health.Reason) {
	r.result(Result{ID: command, Err: ErrRefused, Why: why})
}
