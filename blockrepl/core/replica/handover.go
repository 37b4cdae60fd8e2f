package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a promotion while the old master responds, and Stop. Does: has the old master commit its
// numbered records and step down. Goes to: stand, on the new master; depart.go, on a server that stops.

// askHandover asks the old master to step down.
func (r *Replica) askHandover(base *wire.State) {
	r.poll.handoverAsked = true
	r.poll.until = r.now.Add(3 * r.cfg.PeerTimeout)
	r.poll.epoch = base.Epoch
	r.wake(r.poll.until)
	r.send(r.peer(base.Master()), &wire.Handover{Epoch: base.Epoch})
}

// onHandover handles a slave's request to become master: this master stops numbering changes. The successor may proceed
// once all numbered records are committed.
func (r *Replica) onHandover(p *peer, m *wire.Handover) {
	no := func(why health.Why, about ...any) {
		r.send(p, &wire.HandoverReady{Epoch: m.Epoch, Reason: r.cfg.Say(health.Fact(why, about...))})
	}
	switch {
	case r.role() != wire.RoleMaster || m.Epoch != r.epoch():
		no(health.WhyNotMaster, r.cfg.Self, m.Epoch)
	case !r.master.serving:
		no(health.WhyNotServing, m.Epoch)
	case r.master.handover != nil:
		no(health.WhyHandsOverTo, r.master.handover.to)
	case !inSync(r.state(), p.id):
		no(health.WhyNotSynced, p.id, roster.IDs(r.state().InSync))
	default:
		r.note(NoteHandsOver, "to", p.id.String(), "epoch", m.Epoch.String(), "seq", uint64(r.last.Seq))
		r.master.handover = &handover{to: p.id, until: r.now.Add(2 * r.cfg.PeerTimeout)}
		r.wake(r.master.handover.until)
	}
}

// handOver tells the successor that it may take over (HandoverReady), once every record is committed and no roster
// change is pending.
func (r *Replica) handOver() {
	h := r.master.handover
	if h == nil || h.ready || r.commit < r.last.Seq || !r.master.lead.Settled() {
		return
	}
	p := r.peer(h.to)
	if p == nil || p.session == 0 {
		return
	}
	h.ready = true
	p.commitSent = r.commit
	r.send(p, &wire.Append{Epoch: r.epoch(), Commit: r.commit, Floor: r.Floor()})
	r.send(p, &wire.HandoverReady{Epoch: r.epoch(), OK: true, Last: r.last, State: r.hard.State})
}

// onHandoverReady handles the old master's reply to a handover request, and continues the promotion. On a master, the
// message is instead a slave's refusal to take over. A refusal that carries a journal position comes from an intact
// copy, which will take over if no other copy does.
func (r *Replica) onHandoverReady(p *peer, m *wire.HandoverReady) {
	if r.role() == wire.RoleMaster && m.Epoch == r.epoch() && !m.OK {
		p.declinedAt = r.now
		p.reluctant = m.Last.Seq != 0
		if r.seeksSuccessor() {
			r.yield()
		}
		r.skipSuccessor(p)
		return
	}
	if !r.poll.open || !r.poll.handoverAsked || m.Epoch != r.poll.epoch {
		return
	}
	if !m.OK {
		r.endPoll(ErrRefused, health.Reason{Why: health.WhyNoHandover, Servers: []record.ServerID{p.id}, Text: m.Reason}, health.Because(health.WhyIfItLeads, p.id))
		return
	}
	r.stand(false)
}

// notHandedOver handles an old master that responds but did not step down in time, because its disk or that of an
// awaited slave hangs.
//
// If the operator has asserted that the old master is dead, that is evidently false. So the assertion only causes the
// master to be treated as unreachable: a majority must still promise, which fences the master, and our lease to it must
// expire.
func (r *Replica) notHandedOver() {
	base := &r.promotion().Tally().Base
	rep := r.poll.report
	if r.poll.ask.OldMasterDead && base.Epoch == r.poll.epoch && base.OnDegraded != roster.Continue && len(base.Members) > 2 && inSync(base, r.cfg.Self) {
		rep.Graceful = false
		rep.Why = []health.Reason{health.Because(health.WhyNoHandover, base.Master())}
		r.warn(NoteNotHandedOver, "master", base.Master().String(), "epoch", r.poll.epoch.String())
		r.poll.handoverAsked = false
		r.stand(false)
		return
	}
	master := []record.ServerID{r.poll.epoch.Server}
	r.endPoll(ErrTimeout, health.Reason{Why: health.WhyNoHandover, Servers: master}, health.Reason{Why: health.WhyIfItLeads, Servers: master})
}

// onTakeOver handles the TakeOver message of a peer that is stopping or whose disk is full. From the master, the
// message acts as a Promote command. A server whose image is suspect or was repaired lately declines, unless the master
// repeats the request at once. From a slave, the message is a request to be excluded.
func (r *Replica) onTakeOver(p *peer, m *wire.TakeOver) {
	if r.role() == wire.RoleMaster && m.Epoch == r.epoch() && p.joined {
		p.probation.Stops = true
		r.excludeIfAbsent(p, false)
		return
	}
	if r.role() != wire.RoleSlave || !r.slave.joined || r.slave.master != p.id || m.Epoch != r.hard.Following || r.poll.open {
		return
	}
	if r.imageHangs {
		r.send(p, &wire.HandoverReady{Epoch: m.Epoch})
		return
	}
	if repeated := p.turnedDownAt != 0 && r.now.Sub(p.turnedDownAt) < r.cfg.PeerTimeout/2; (r.imageDiffers || r.imageRepaired) && !repeated {
		refusal := &wire.HandoverReady{Epoch: m.Epoch}
		p.turnedDownAt = r.now
		if !r.imageDiffers {
			refusal.Last = r.last
		}
		r.send(p, refusal)
		return
	}
	if p.disk.Short() {
		p.yieldedAt = r.now
	}
	r.promote(Promote{})
}

// onStop begins a graceful stop.
func (r *Replica) onStop(ev Stop) {
	r.forgetRefusals()
	r.stop(ev)
}

// forgetRefusals clears the slaves' earlier refusals to take over, before a new search for a successor, because a slave
// that declined may have been repaired since.
func (r *Replica) forgetRefusals() {
	for _, p := range r.peers {
		p.declinedAt = 0
		p.urged = false
	}
}

// skipSuccessor chooses another successor for a stopping master, if the master was waiting for p to take over.
func (r *Replica) skipSuccessor(p *peer) {
	if id := r.stopID; id != 0 && r.successor == p.id {
		r.stopID = 0
		r.stop(Stop{ID: id, Handover: true})
	}
}

// nextSuccessor returns the slave that the master asks next to take over, or nil. It considers the live in-sync slaves
// for which fit is true, and prefers those that have not declined.
//
// A slave that declined only because its image was repaired lately is asked a second time. Another slave that declined
// is asked again only if the master's own image is in doubt too, and the policy has no automatic takeover. The volume
// would otherwise have no master, and nothing shows that the master's image is the better one.
func (r *Replica) nextSuccessor(fit func(*peer) bool) (last *peer) {
	for _, p := range r.peers {
		switch {
		case !p.joined || p.state != health.Live || !inSync(r.state(), p.id) || !fit(p):
		case p.declinedAt == 0:
			return p
		case !p.urged && (p.reluctant || last == nil && r.imageDiffers && r.state().OnDegraded != roster.Majority):
			last = p
		}
	}
	return last
}

// stop prepares a graceful stop. With Handover a master asks a live in-sync slave to take over, and finishes
// once it follows that server.
func (r *Replica) stop(ev Stop) {
	r.linger.stopping = true
	if r.role() == wire.RoleMaster && r.master.serving && ev.Handover {
		if h := r.master.handover; h != nil && !slices.ContainsFunc(r.peers, func(p *peer) bool { return p.id == h.to && p.session != 0 }) {
			r.cancelHandover() // otherwise onHandover would refuse the next successor
		}
		if p := r.nextSuccessor(func(*peer) bool { return true }); p != nil {
			p.urged = p.declinedAt != 0
			r.stopID = ev.ID
			r.successor = p.id
			r.master.handoverTarget = p.id
			r.send(p, &wire.TakeOver{Epoch: r.epoch()})
			return
		}
	}
	if ev.Handover {
		r.depart(ev.ID)
		return
	}
	r.vow(ev.ID)
}
