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

// Comes from: a Promote command, a handover or takeover.go. Does: polls the reachable peers and has package promotion
// judge their replies. Goes to: candidate.go, or leadAlone if the promotion is forced.

// poll is the round of queries that precedes a promotion.
//
// Invariant: unless it is open, awaited is empty and handoverAsked is false.
type poll struct {
	ask            Promote
	resolveID      uint64   // ID of the Resolve command, if the poll is for that instead
	resolveDry     bool     // the Resolve command is a dry run
	resolveClients []string // Resolve.Disconnect
	// Invariant: unless open is set, awaited is empty and handoverAsked is false.
	open          bool
	awaited       []record.ServerID // peers that have yet to reply
	until         Time
	wasMaster     bool // this server was the master when the poll began
	handoverAsked bool // the old master was asked to step down
	masterHeard   bool // a peer still receives the master's heartbeats
	epoch         record.Epoch
	report        *promotion.Report
}

// promote handles a Promote command by polling the peers for their state. On the master the poll only results in a
// report.
func (r *Replica) promote(ev Promote) {
	leads := r.role() == wire.RoleMaster
	switch {
	case r.poll.open && !r.poll.ask.automatic, r.promoting() && !ev.DryRun: // a command replaces an automatic poll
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
	r.beginPoll(poll{ask: ev, wasMaster: leads})
}

// beginPoll asks every linked peer for its status message, before a promotion or a Resolve is judged.
func (r *Replica) beginPoll(s poll) {
	s.open = true
	s.until = r.now.Add(r.cfg.PeerTimeout / 4)
	r.poll = s
	for _, p := range r.peers {
		if p.session != 0 {
			if !s.ask.automatic || p.state != health.Down { // a takeover does not wait for a peer that is already down
				r.poll.awaited = append(r.poll.awaited, p.id)
			}
			p.querying = true
			r.resendStatus(p) // a server that lacks the volume ignores the query
			r.send(p, &wire.Query{})
		}
	}
	r.wake(r.poll.until)
	r.judgeWhenDone()
}

// onQuery replies to a peer's poll with this server's status message. A slave that still hears its master first sends a
// StateAck, which tells the peer that the master is alive.
func (r *Replica) onQuery(p *peer) {
	st := &r.stable.State
	if r.role() == wire.RoleSlave && !st.IsZero() && st.Epoch == r.hard.Promised && st.Master() != p.id && r.takeover.lastBeat != 0 && r.takeover.exitedAt == 0 &&
		r.now.Sub(r.takeover.lastBeat) <= r.cfg.PeerTimeout/vouchParts && !r.mute(r.peer(st.Master())) {
		r.send(p, &wire.StateAck{Epoch: st.Epoch, Number: st.Number})
	}
	r.send(p, r.statusMessage())
}

// onPollAnswer notes that p has answered the poll, and judges the poll if no answer is outstanding.
func (r *Replica) onPollAnswer(p *peer) {
	r.poll.awaited = slices.DeleteFunc(r.poll.awaited, func(id record.ServerID) bool { return id == p.id })
	r.judgeWhenDone()
}

func (r *Replica) judgeWhenDone() {
	if !r.poll.open || r.poll.handoverAsked || len(r.poll.awaited) > 0 && r.now < r.poll.until {
		return
	}
	if r.poll.resolveID != 0 {
		r.judgeSide()
		return
	}
	rep, h := r.promotion().Judge()
	r.poll.report = rep
	switch {
	case r.poll.ask.IfDistrusted != nil && rep.Allowed && r.distrustReason != "":
		r.endPoll(r.poll.ask.IfDistrusted)
	case r.poll.ask.DryRun, rep.Already:
		r.endPoll(nil)
	case r.poll.ask.automatic && !r.mayTakeOver(rep):
		r.poll = poll{}
	case !rep.Allowed:
		r.endPoll(ErrRefused, rep.Why...)
	case rep.Graceful:
		r.askHandover(&h.Base)
	case r.poll.ask.Graceful:
		r.endPoll(ErrRefused, health.Because(health.WhySilent, h.Base.Master()))
	case rep.Needs != "" && !(r.poll.ask.OldMasterDead && rep.Needs == "old-master-dead" && h.Elect(r.cfg.Self)):
		r.force(rep.Needs == "accept-loss")
	default:
		r.stand(rep.Needs != "")
	}
}

// mayTakeOver reports whether this server may become a candidate after an automatic poll. It gives way to a live master
// and to a candidate that got our promise during the poll, and never does anything that needs the operator's flag.
func (r *Replica) mayTakeOver(rep *promotion.Report) bool {
	switch {
	case r.takeover.askedAt == 0 || r.promisedAt >= r.takeover.askedAt:
		return false
	case r.poll.masterHeard && r.takeover.exitedAt == 0: // retry soon: the master may have just died, or may exclude us
		r.takeover.tries--
		r.takeover.retryAt = r.now.Add(r.askAgainIn())
		r.wakeToRetry()
		return false
	case rep.Graceful:
		r.takeover.hasLed(r.now)
		return false
	case !rep.Allowed:
		r.takeover.why = rep.Why
		return false
	case r.takeover.tries < triesMax && rep.Behind(r.hard.Following):
		return false
	}
	r.warn(NoteTakesOver, "old_master", r.hard.State.Master().String(), "reason", rep.Why)
	return true
}

// stand makes this server a candidate for promotion. The old master may still serve reads, so our lease to it must
// expire first, unless it hands over or the operator asserts that it is dead.
func (r *Replica) stand(asserted bool) {
	c := &candidate{why: promoting, command: r.poll.ask.ID, oldMasterDead: asserted, handover: r.poll.handoverAsked, report: r.poll.report}
	c.settings = r.poll.ask.Settings
	c.reason = r.poll.ask.Why
	if r.promoting() {
		r.endPoll(ErrRefused, health.Because(health.WhyPromoting))
		return
	}
	if !asserted && !c.handover {
		c.leaseUntil = r.lease.until
	}
	r.poll = poll{}
	r.beginCandidacy(c)
}

// force makes this server the master without the other servers' votes, because the operator has asserted that this is
// safe. With loss, the operator also gives up the records that this server lacks.
func (r *Replica) force(loss bool) {
	ask := r.poll.ask
	rep := r.poll.report
	if r.promoting() {
		r.endPoll(ErrRefused, health.Because(health.WhyPromoting))
		return
	}
	r.poll = poll{}
	r.leadAlone(loss)
	r.promoted(&candidate{why: promoting, epoch: r.epoch(), command: ask.ID, report: rep})
}

func (r *Replica) endPoll(err error, why ...health.Reason) {
	if r.poll.report.Already { // already master: repeat the warning, since the first reply may have been lost
		why = barred(r.hard.State.OutOfSync()...)
	}
	r.result(Result{ID: r.poll.ask.ID, Err: err, Why: why, Report: r.poll.report})
	r.poll = poll{}
}

// promotion collects the facts from which package promotion judges whether this server may become master.
func (r *Replica) promotion() *promotion.Case {
	c := &promotion.Case{
		Facts: r.facts(), OldMasterDead: r.poll.ask.OldMasterDead, AcceptLoss: r.poll.ask.AcceptLoss,
		Side: r.side(), Known: max(r.slave.forwardCutoff, r.commit), Vow: r.hard.Vow, Leads: r.poll.masterHeard, Led: r.poll.wasMaster,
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
		rep = &promotion.Report{Allowed: true} // a Resolve command has no report
	}
	rep.Epoch, rep.InSync = c.epoch, roster.IDs(st.InSync)
	r.result(Result{ID: c.command, Report: rep, Why: barred(out...)})
}

// tickPoll handles the timeouts of a poll or a handover.
func (r *Replica) tickPoll() {
	if !r.poll.open {
		return
	}
	if r.poll.handoverAsked && r.now >= r.poll.until {
		r.notHandedOver()
		return
	}
	r.judgeWhenDone()
}
