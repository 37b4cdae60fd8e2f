package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/promotion"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a Promote command, a handover or takeover.go. Does: surveys the reachable peers and has package
// promotion judge their replies. Goes to: candidate.go, or leadAlone if the promotion is forced.

// survey is the round of queries that precedes a promotion.
//
// Invariant: unless it is open, awaited is empty and handoverAsked is false.
type survey struct {
	ask        Promote
	resolveID  uint64 // ID of the Resolve command, if the survey is for that instead
	resolveDry bool   // that command is a dry run
	// Invariant: unless open is set, awaited is empty and handoverAsked is false.
	open          bool
	awaited       []record.ServerID // peers that have yet to reply
	until         Time
	wasMaster     bool // this server was the master when the survey began
	handoverAsked bool // the old master was asked to step down
	masterHeard   bool // a peer still receives the master's heartbeats
	epoch         record.Epoch
	report        *promotion.Report
}

// promote starts a survey. On the master it only results in a report.
func (r *Replica) promote(ev Promote) {
	leads := r.role() == wire.RoleMaster
	switch {
	case r.survey.open && !r.survey.ask.automatic, r.promoting() && !ev.DryRun: // a command replaces an automatic survey
		r.refuse(ev.ID, health.Because(health.WhyPromoting))
		return
	case leads:
	case len(r.hard.Epochs) >= EpochsMax:
		r.refuse(ev.ID, health.Reason{Why: health.WhyNoMoreEpochs, Seq: EpochsMax})
		return
	case r.blank():
		r.refuse(ev.ID, health.Because(health.WhyBlank))
		return
	case r.removed():
		r.refuse(ev.ID, health.Reason{Why: health.WhyRemoved, Servers: r.hard.State.MemberIDs()})
		return
	case !r.HasCopy():
		r.refuse(ev.ID, health.Reason{Why: health.WhyWitness, Servers: roster.IDs(r.hard.State.InSync)})
		return
	}
	r.beginSurvey(survey{ask: ev, wasMaster: leads})
}

// beginSurvey begins a survey with every server that has a link.
func (r *Replica) beginSurvey(s survey) {
	s.open, s.until = true, r.now.Add(r.cfg.PeerTimeout/4)
	r.survey = s
	for _, p := range r.peers {
		if p.session != 0 {
			if !s.ask.automatic || p.state != health.Down { // a takeover does not wait for a peer that is already down
				r.survey.awaited = append(r.survey.awaited, p.id)
			}
			p.querying = true
			r.greetAgain(p) // a server that lacks the volume ignores the query
			r.send(p, &wire.Query{})
		}
	}
	r.wake(r.survey.until)
	r.judgeWhenDone()
}

// onQuery replies to a survey with a greeting. A slave with a live master first vouches for it with a
// StateAck.
func (r *Replica) onQuery(p *peer) {
	st := &r.stable.State
	if r.role() == wire.RoleSlave && !st.IsZero() && st.Epoch == r.hard.Promised && st.Master() != p.id && r.takeover.lastBeat != 0 && r.takeover.endedAt == 0 &&
		r.now.Sub(r.takeover.lastBeat) <= r.cfg.PeerTimeout/vouchParts && !r.mute(r.peer(st.Master())) {
		r.send(p, &wire.StateAck{Epoch: st.Epoch, Number: st.Number})
	}
	r.send(p, r.greeting())
}

// surveyed notes an answer.
func (r *Replica) surveyed(p *peer) {
	r.survey.awaited = slices.DeleteFunc(r.survey.awaited, func(id record.ServerID) bool { return id == p.id })
	r.judgeWhenDone()
}

func (r *Replica) judgeWhenDone() {
	if !r.survey.open || r.survey.handoverAsked || len(r.survey.awaited) > 0 && r.now < r.survey.until {
		return
	}
	if r.survey.resolveID != 0 {
		r.judgeSide()
		return
	}
	rep, h := r.promotion().Judge()
	r.survey.report = rep
	switch {
	case r.survey.ask.DryRun, rep.Already:
		r.endSurvey(nil)
	case r.survey.ask.automatic && !r.mayTakeOver(rep):
		r.survey = survey{}
	case !rep.Allowed:
		r.endSurvey(ErrRefused, rep.Why...)
	case rep.Graceful:
		r.askHandover(&h.Base)
	case r.survey.ask.Graceful:
		r.endSurvey(ErrRefused, health.Because(health.WhySilent, h.Base.Master()))
	case rep.Needs != "" && !(r.survey.ask.OldMasterDead && rep.Needs == "old-master-dead" && h.Elect(r.cfg.Self)):
		r.force(rep.Needs == "accept-loss")
	default:
		r.stand(rep.Needs != "")
	}
}

// mayTakeOver reports whether this server may stand after an automatic survey. It yields to a live master and
// to a candidate that got our promise during the survey, and never does anything that needs a flag.
func (r *Replica) mayTakeOver(rep *promotion.Report) bool {
	switch {
	case r.takeover.askedAt == 0 || r.promisedAt >= r.takeover.askedAt:
		return false
	case r.survey.masterHeard && r.takeover.endedAt == 0: // retry soon: the master may have just died, or may exclude us
		r.takeover.tries, r.takeover.retryAt = r.takeover.tries-1, r.now.Add(r.askAgainIn())
		r.wakeToRetry()
		return false
	case rep.Graceful:
		r.takeover.hasLed(r.now)
		return false
	case !rep.Allowed:
		r.takeover.why = rep.Why
		return false
	case r.takeover.tries < triesMost && rep.Behind(r.hard.Following):
		return false
	}
	r.warn(NoteTakesOver, "old_master", r.hard.State.Master().String(), "reason", rep.Why)
	return true
}

// stand begins the candidacy. The old master may still serve reads, so our lease to it must expire first,
// unless it hands over or the operator asserts that it is dead.
func (r *Replica) stand(asserted bool) {
	c := &candidate{why: promoting, command: r.survey.ask.ID, oldMasterDead: asserted, handover: r.survey.handoverAsked, report: r.survey.report}
	c.settings, c.reason = r.survey.ask.Settings, r.survey.ask.Why
	if r.promoting() {
		r.endSurvey(ErrRefused, health.Because(health.WhyPromoting))
		return
	}
	if !asserted && !c.handover {
		c.leaseUntil = r.lease.until
	}
	r.survey = survey{}
	r.beginCandidacy(c)
}

// force begins an epoch on the operator's assertion, without promises.
func (r *Replica) force(loss bool) {
	ask, rep := r.survey.ask, r.survey.report
	if r.promoting() {
		r.endSurvey(ErrRefused, health.Because(health.WhyPromoting))
		return
	}
	r.survey = survey{}
	r.leadAlone(loss)
	r.promoted(&candidate{why: promoting, epoch: r.epoch(), command: ask.ID, report: rep})
}

func (r *Replica) endSurvey(err error, why ...health.Reason) {
	if r.survey.report.Already { // the reply to the original promotion may have been lost
		why = barred(r.hard.State.OutOfSync()...)
	}
	r.result(Result{ID: r.survey.ask.ID, Err: err, Why: why, Report: r.survey.report})
	r.survey = survey{}
}

// promotion collects the input for package promotion.
func (r *Replica) promotion() *promotion.Case {
	c := &promotion.Case{
		Facts: r.facts(), OldMasterDead: r.survey.ask.OldMasterDead, AcceptLoss: r.survey.ask.AcceptLoss,
		Side: r.side(), Known: max(r.slave.line, r.commit), Vow: r.hard.Vow, Leads: r.survey.masterHeard, Led: r.survey.wasMaster,
	}
	if r.slave.beat != nil {
		c.Known = max(c.Known, r.slave.beat.Last)
	}
	if m := r.master; m != nil {
		c.Ends = m.restartAt != 0
		if m.handover != nil {
			c.HandsTo = m.handover.to
		}
	}
	return c
}

// hasFollowed reports whether epoch e is in this server's epoch list, or predates it.
func (r *Replica) hasFollowed(e record.Epoch) bool {
	return epochs.Knows(r.hard.Epochs, e)
}

// promoted answers a promotion whose epoch has begun, naming the copies it excluded: they will lack
// acknowledged writes. A promotion without a command only logs them.
func (r *Replica) promoted(c *candidate) {
	st := r.state()
	out := slices.DeleteFunc(st.OutOfSync(), func(id record.ServerID) bool { return !(c.report != nil && c.report.Had(id)) && len(st.Voters()) > 1 })
	if len(out) > 0 && c.why == promoting {
		r.warn(NoteExcluded, "servers", roster.Names(out), "epoch", c.epoch.String())
	}
	if c.reason != "" {
		r.note(NoteTakenOver, "epoch", c.epoch.String(), "reason", c.reason)
	}
	if c.command == 0 {
		return
	}
	rep := c.report
	if rep == nil {
		rep = &promotion.Report{Allowed: true} // of Resolve
	}
	rep.Epoch, rep.InSync = c.epoch, roster.IDs(st.InSync)
	r.result(Result{ID: c.command, Report: rep, Why: barred(out...)})
}

// tickSurvey handles the timeouts of a survey or handover.
func (r *Replica) tickSurvey() {
	if !r.survey.open {
		return
	}
	if r.survey.handoverAsked && r.now >= r.survey.until {
		r.notHandedOver()
		return
	}
	r.judgeWhenDone()
}
