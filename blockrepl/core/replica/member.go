package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: commands that add a server to a live volume, change its role or remove it. Does: proposes the
// new roster. Goes to: change.go. A new copy is resynced like one that lost its disk (join_resync.go), and
// writes wait for it only once it has caught up (readmit.go).

// setMember handles a SetMember command: it proposes a roster that adds a server, changes its role or removes it.
func (r *Replica) setMember(ev SetMember) {
	st := &r.hard.State
	if !r.mayChange(ev.ID) {
		return
	}
	next := st.Appoint(ev.Server, ev.Role).FitPolicy()
	done := []health.Reason{{Why: health.WhyIsNow, Servers: []record.ServerID{ev.Server}, Role: ev.Role}}
	unfit := r.additionRefusal(ev.Server)
	switch was, _ := st.Member(ev.Server); {
	case ev.Server == r.cfg.Self:
		r.refuse(ev.ID, health.Because(health.WhyIsMaster, ev.Server))
		return
	case was.Role == 0 && ev.Role == 0:
		r.refuse(ev.ID, health.Because(health.WhyNotMemberOf, append([]record.ServerID{ev.Server}, st.MemberIDs()...)...))
		return
	case was.Role == ev.Role && next.Move == st.Move:
		r.result(Result{ID: ev.ID, Why: append([]health.Reason{{Why: health.WhyUnchanged}}, done...)})
		return
	case was.Role == 0 && unfit.Why != "":
		r.refuse(ev.ID, unfit)
		return
	case len(next.Members) > MembersMax:
		r.refuse(ev.ID, health.Reason{Why: health.WhyMembersMax, Seq: MembersMax})
		return
	case next.OnDegraded == roster.Majority && next.Lasting() < 3:
		r.refuse(ev.ID, health.Reason{Why: health.WhyFewVoters, Seq: record.Seq(next.Lasting())})
		return
	}
	for _, ro := range []roster.Roster{r.hard.State.Drop(ev.Server, false), next} { // the old and the new majority must both be available
		if have, need := r.canAccept(&ro); have < need {
			r.refuse(ev.ID, health.VotesOf(&ro, have, need))
			return
		}
	}
	if ev.DryRun {
		done[0].Why = health.WhyWouldBe
	}
	if ev.Role == roster.Copy {
		done = append(done, health.Because(health.WhyAwaitsAll, ev.Server))
	}
	done = append(done, policyNews(&st.Roster, &next)...)
	if leavesOneCopy(&st.Roster, &next) {
		alone := []health.Reason{health.Because(health.WhyOneCopy, r.cfg.Self), {Why: health.WhyNeedsYes}}
		if !ev.DryRun && !ev.OneCopy {
			r.refuse(ev.ID, alone...)
			return
		}
		if ev.OneCopy {
			alone = alone[:1]
		}
		done = append(done, alone...)
	}
	if ev.DryRun {
		r.result(Result{ID: ev.ID, Why: done})
	} else if r.propose(next, ev.ID, done...) != nil {
		r.refuse(ev.ID, health.Because(health.WhyChanging))
	}
}

// policyNews tells the operator if a change of members changes the policy, or brings a third voter that the policy does
// not use.
func policyNews(was, next *roster.Roster) []health.Reason {
	switch {
	case next.OnDegraded != was.OnDegraded && next.OnDegraded == roster.Majority:
		return []health.Reason{{Why: health.WhyGetsMajority}}
	case next.OnDegraded != was.OnDegraded:
		return []health.Reason{{Why: health.WhyGetsSuspend}}
	case next.OnDegraded == roster.Suspend && was.Lasting() < 3 && next.Lasting() >= 3:
		return []health.Reason{{Why: health.WhyKeepsSuspend}}
	}
	return nil
}

// fitPolicy proposes the policy that the members call for, if the stored roster has another one. A master of 0.6.0 may
// have stored such a roster.
func (r *Replica) fitPolicy() {
	if !r.hard.State.PolicyLags() || !r.master.serving || !r.master.lead.Settled() || r.master.handover != nil {
		return
	}
	next := r.hard.State.FitPolicy()
	if have, need := r.canAccept(&next); have >= need {
		_ = r.propose(next, 0) // if the proposal fails, the next tick retries
	}
}

// leavesOneCopy reports whether a change leaves the master as the only in-sync server or the only copy.
func leavesOneCopy(was, next *roster.Roster) bool {
	return len(next.InSync) == 1 && len(was.InSync) > 1 || next.Count(roster.Copy) == 1 && was.Count(roster.Copy) > 1
}

// MembersMax bounds a volume's servers.
const MembersMax = 7
