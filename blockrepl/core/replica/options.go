package replica

import (
	"cmp"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A volume's options are part of its roster, so they take effect once all in-sync servers and a majority of
// the voters accept them. See policy in exclude.go for the time in between.

// setOptions proposes a roster with the volume's new options. It refuses the command if that roster could not come into
// force.
func (r *Replica) setOptions(ev SetOptions) {
	switch {
	case !r.mayChange(ev.ID):
		return
	case r.master.handover != nil:
		r.refuse(ev.ID, health.Because(health.WhyHandsOver, r.master.handover.to))
		return
	case !r.master.lead.Settled():
		r.refuse(ev.ID, health.Because(health.WhyChanging))
		return
	case ev.Seen != nil && *ev.Seen != r.hard.State.Settings:
		r.refuse(ev.ID, health.Because(health.WhyChanging))
		return
	case ev.OnDegraded == roster.Majority && r.hard.State.Lasting() < 3:
		r.refuse(ev.ID, health.Reason{Why: health.WhyFewVoters, Seq: record.Seq(r.hard.State.Lasting())})
		return
	}
	next := ev.Applied(r.hard.State.Roster)
	if next.Options == r.hard.State.Options && next.Placement == r.hard.State.Placement {
		r.result(Result{ID: ev.ID})
		return
	}
	for _, p := range r.peers {
		if inSync(&r.hard.State, p.id) && (!p.joined || p.state == health.Down) {
			r.refuse(ev.ID, health.Because(health.WhySilent, p.id)) // the silent server would miss the change
			return
		}
	}
	if have, need := r.canAccept(&next); have < need {
		r.refuse(ev.ID, health.VotesOf(&next, have, need))
	} else if ev.DryRun {
		r.result(Result{ID: ev.ID})
	} else if r.propose(next, ev.ID) != nil {
		r.refuse(ev.ID, health.Because(health.WhyChanging))
	}
}

// Applied returns next with the options of ev.
func (ev *SetOptions) Applied(next roster.Roster) roster.Roster {
	next.OnDegraded = cmp.Or(ev.OnDegraded, next.OnDegraded)
	next.Keep = cmp.Or(ev.Keep, next.Keep)
	next.HealAfter = *cmp.Or(ev.HealAfter, &next.HealAfter)
	next.Tags, next.Apart = *cmp.Or(ev.Tags, &next.Tags), *cmp.Or(ev.Apart, &next.Apart)
	next.Settings = next.Settings.Apply(ev.Settings)
	if ev.OnDegraded != 0 {
		next.Settings = next.Settings.Apply(roster.KeyDefaultPolicy + "=")
	}
	return next
}
