package replica

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: promises. Does: lets the epoch begin when they are a majority, and whoever it should
// not begin without has promised or was waited for. Goes to: master.go (beginEpoch).

// tryElect begins the epoch when enough promises are there.
func (r *Replica) tryElect() {
	c := r.candidate
	if !c.own || c.late(r.now) {
		return
	}
	if c.why == creating {
		if st, ok := r.firstState(); ok {
			if c.alone {
				r.believe() // what the image holds is the volume
			}
			r.beginEpoch(st, wire.EpochStart{})
			r.promoted(c)
		}
		return
	}
	first, err := c.vote.Begin(r.now < c.lease)
	leased := errors.Is(err, roster.ErrLeased)
	if leased {
		r.wake(c.lease)
	}
	if leased || r.pending() {
		if c.why == promoting && r.now >= c.give {
			r.giveUp()
		}
		return
	}
	if errors.Is(err, roster.ErrNotInSync) {
		newest := c.vote.Newest()
		r.stepDown(health.Fact(health.WhyOutBy, newest.Number, newest.Epoch, roster.IDs(newest.InSync)))
		return
	}
	if err != nil {
		if c.why == promoting && r.now >= c.give {
			r.giveUp()
		}
		return
	}
	first.InSync = slices.DeleteFunc(first.InSync, func(s roster.Server) bool { return s.ID != r.cfg.Self && !r.counts(s.ID) })
	if r.adopting(first.InSync) {
		return
	}
	st := r.hard.State
	st.Roster = first
	r.beginEpoch(st, wire.EpochStart{})
	r.promoted(c)
}

// pending reports whether the epoch has to wait for more than a majority.
func (r *Replica) pending() bool {
	c := r.candidate
	if r.now < c.wait && !r.allGreeted() {
		r.wake(c.wait)
		return true
	}
	if c.handover && r.pledge(r.hard.State.Master()) == nil {
		return true
	}
	for _, id := range r.unpromised() {
		// By itself a server that starts again leaves nobody out, but with a majority's policy.
		if c.why == restarting && c.vote.Newest().OnDegraded != roster.Majority {
			return true
		}
		if c.why == promoting && !c.asserted && c.vote.Newest().OnDegraded == roster.Continue && id == c.vote.Newest().Master() && r.pledge(id) == nil {
			return true // it answered when it was asked, and may go on alone since: people must know it dead
		}
		p := r.peer(id)
		answers := p != nil && p.session != 0 && p.greeting != nil && p.state != health.Down
		if r.pledge(id) == nil && (answers || c.why == restarting) && r.now < c.until {
			r.wake(c.until)
			return true
		}
	}
	return false
}

// unpromised are the servers in sync by the newest roster whose promise is not there, or is worth
// nothing, and that people did not give up.
func (r *Replica) unpromised() (list []record.ServerID) {
	for _, m := range r.candidate.vote.Newest().InSync {
		if m.ID != r.cfg.Self && !r.counts(m.ID) && !contains(r.letGo, m.ID) {
			list = append(list, m.ID)
		}
	}
	return list
}

// counts reports whether a server's promise may stand for the journal that the
// roster says it has.
func (r *Replica) counts(id record.ServerID) bool {
	p, g := r.peer(id), r.pledge(id)
	if g == nil || contains(r.candidate.mute, id) {
		return false
	}
	newest := r.candidate.newest(r)
	m, ok := newest.Synced(id)
	return ok && m.Incarnation == g.Incarnation && !g.Resyncing && r.amnesia(p, g).Why == ""
}

// notElected answers a promotion that people asked for, and that took too long.
func (r *Replica) notElected(why health.Reason) {
	r.result(Result{ID: r.candidate.command, Err: ErrTimeout, Why: []health.Reason{{Why: health.WhyNotElected}, why}})
	r.candidate.command = 0
}

func (r *Replica) giveUp() {
	c := r.candidate
	have, need := c.vote.Votes()
	why := health.VotesOf(c.vote.Newest(), have, need)
	if have >= need {
		why = health.Reason{Why: health.WhyAwaits, Servers: r.unpromised()}
	}
	r.notElected(why)
	r.stepDown(health.Fact(health.WhyNoPromises))
}

// leadAlone lets this server lead by people's word, whatever the others know: a fork (rule 8). With
// loss they also gave up what this server may lack, and every side of a split brain that was heard of.
// It needs no candidacy: nobody's promise counts. The commands are answered when the epoch begins.
func (r *Replica) leadAlone(loss bool, commands ...uint64) {
	st, heard, e := r.hard.State, r.newest(), r.nextEpoch()
	if newer(heard, &st) && roster.Follows(r.me(), &st.Roster, &heard.Roster, false) {
		st = *heard
	}
	st.Roster = roster.Force(e, r.me(), st.Roster, r.newID())
	if loss {
		if st.Overruled = r.heard; r.heard.Less(r.hard.State.Epoch) {
			st.Overruled = r.hard.State.Epoch
		}
	}
	if r.master != nil { // what they asked for comes with this roster
		for _, a := range r.master.asked {
			commands = append(commands, a.command)
		}
		r.master.asked = nil
	}
	r.standAside(health.Fact(health.WhyNewEpoch))
	r.beginEpoch(st, wire.EpochStart{Forced: true, Loss: loss})
	for _, id := range commands {
		r.master.asked = append(r.master.asked, asked{command: id, number: st.Number, told: barred(st.OutOfSync()...)})
	}
}
