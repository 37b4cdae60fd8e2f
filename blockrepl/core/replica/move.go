package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// Comes from: package heal, which starts and cancels moves, and the progress of a move's new member. Does:
// proposes the rosters of roster/move.go. Goes to: change.go.

// move handles a Move command. The caller decided on an earlier roster, so the command is refused if the roster has
// changed since.
func (r *Replica) move(ev Move) {
	if !r.mayChange(ev.ID) {
		return
	}
	st := &r.hard.State
	next, ok := st.Cancel()
	if ev.Start.Cause != 0 {
		next, ok = st.Start(ev.Start)
	}
	have, need := r.canAccept(&next)
	switch unfit := r.additionRefusal(ev.Start.To); {
	case !ok || st.Epoch != ev.Epoch || st.Number != ev.Number || !r.master.lead.Settled() || r.master.handover != nil:
		r.refuse(ev.ID, health.Because(health.WhyChanging))
	case unfit.Why != "":
		r.refuse(ev.ID, unfit)
	case len(next.Members) > MembersMax:
		r.refuse(ev.ID, health.Reason{Why: health.WhyMembersMax, Seq: MembersMax})
	case have < need:
		r.refuse(ev.ID, health.VotesOf(&next, have, need))
	case r.propose(next, ev.ID) != nil:
		r.refuse(ev.ID, health.Because(health.WhyChanging))
	}
}

// incoming reports whether p is the new member of a move and has no vote yet. Only the move may give it one.
func (r *Replica) incoming(p *peer) bool {
	m, _ := r.hard.State.Member(p.id)
	return r.hard.State.Move.To == p.id && !m.Votes
}

// nextOfMove returns the move's next roster, provided that it can come into force.
func (r *Replica) nextOfMove(to roster.Server) (roster.Roster, bool) {
	up := r.responsive()
	next, ok := r.hard.State.Advance(to, up)
	have, need := r.master.lead.Enough(&next, up)
	silent := slices.ContainsFunc(next.InSync, func(s roster.Server) bool { return !slices.Contains(up, s) })
	return next, ok && have >= need && !silent
}

// admission returns the roster to propose once p has all committed records, or false if p must wait.
func (r *Replica) admission(p *peer) (roster.Roster, bool) {
	if r.incoming(p) {
		return r.nextOfMove(p.server())
	}
	return r.hard.State.Admit(p.server()), true
}

// advanceMove proposes the next roster of a move (the replacement of a member). It leaves one step to readmit:
// admitting the new copy once that has caught up.
func (r *Replica) advanceMove() {
	m := r.master
	if r.hard.State.Move.Cause == 0 || !m.serving || !m.lead.Settled() || m.handover != nil || r.awaitsSnapshots() {
		return
	}
	to := r.me()
	if p := r.peer(r.hard.State.Move.To); p != nil {
		to = p.server()
		if m.lead.Lacks(to) || p.role == roster.Copy && r.incoming(p) {
			return
		}
	}
	if next, ok := r.nextOfMove(to); ok {
		_ = r.propose(next, 0) // if the proposal fails, the next Step retries
	}
}
