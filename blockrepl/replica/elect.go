package replica

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: promises. Does: begins the epoch once a majority has promised and no in-sync server is still
// worth waiting for. Goes to: master.go (advanceMaster), which serves once the epoch record is applied.

// tryElect begins the epoch if enough promises have arrived (rule M4).
func (r *Replica) tryElect() {
	c := r.candidate
	if !c.own || c.late(r.now) {
		return
	}
	if c.why == creating {
		if st, ok := r.firstState(); ok {
			if c.alone {
				r.believe() // the image's content now defines the volume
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

// mustWait reports whether the candidate must keep waiting even if it has a majority.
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
		// A restarted master excludes servers automatically only under the majority policy.
		if c.why == restarting && c.vote.Newest().OnDegraded != roster.Majority {
			return true
		}
		if c.why == promoting && !c.asserted && c.vote.Newest().OnDegraded == roster.Continue && id == c.vote.Newest().Master() && r.pledge(id) == nil {
			return true // the old master answered the survey and may lead alone by now, unless the operator asserts its death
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

// unpromised returns the in-sync servers of the newest roster that have made no valid promise, except those
// the operator gave up on.
func (r *Replica) unpromised() (list []record.ServerID) {
	for _, m := range r.candidate.vote.Newest().InSync {
		if m.ID != r.cfg.Self && !r.counts(m.ID) && !contains(r.letGo, m.ID) {
			list = append(list, m.ID)
		}
	}
	return list
}

// counts reports whether a server has promised and still holds the journal that made it in sync.
func (r *Replica) counts(id record.ServerID) bool {
	p, g := r.peer(id), r.pledge(id)
	if g == nil || contains(r.candidate.mute, id) {
		return false
	}
	newest := r.candidate.newest(r)
	m, ok := newest.Synced(id)
	return ok && m.Incarnation == g.Incarnation && !g.Resyncing && r.amnesia(p, g).Why == ""
}

// notElected fails the pending Promote command with a timeout.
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

// leadAlone forces this server to lead without promises, creating a fork (rule R8). With loss, the operator
// also abandons any records this server lacks and all known sides of a split brain. The commands are answered
// when the epoch begins.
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
	if r.master != nil { // the forced roster also completes the pending commands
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
