package replica

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the master's Join. Does: makes this journal agree with the master's, by cutting its tail or
// starting a resync. Goes to: append.go, which receives the stream.

// slave is the state of the slave role.
type slave struct {
	master record.ServerID
	joined bool       // our journal equals the master's up to last
	begin  record.Seq // number of the epoch record: commit numbers count from there
	line   record.Seq // forwards of earlier links are numbered at or below this, or never
	lined  bool       // drawLine has settled those forwards
	window tail.Window
	acked  record.Seq // the last number acknowledged
	asked  record.Seq // requested up to here
	askAt  Time
	beat   *wire.Heartbeat // the newest, for status
	index  uint64          // Forwards sent on this link
	link   uint64          // counts masters and links to them
	out    []*Op           // forwarded in this Step
	floor  record.Seq
	// stalled: records after stalledAt were missing at the last heartbeat. If none arrives before the next,
	// the end of the stream was lost.
	stalled   bool
	stalledAt record.Seq
	full      bool // records were dropped for lack of space (see resume)
}

// onJoin makes this server follow an epoch. Records above the last common one are quarantined in the same
// batch that stores the promise.
func (r *Replica) onJoin(p *peer, j *wire.Join) {
	if has := max(j.Commit, j.Match.Seq); has > j.Last {
		r.closeLink(p, health.Fact(health.WhyJoinAbove, j.Epoch, has, j.Last))
		return
	}
	if r.refuseJoinDuringInit(p, j) || r.refuseJoin(p, j) {
		return
	}
	if j.Resync {
		if _, err := writers.Decode(j.Table); err != nil {
			r.notJoined(p, j, false, health.Quote(err.Error()))
			return
		}
		r.followByResync(p, j)
		return
	}
	if why := r.needsResync(j); why.Why != "" {
		r.notJoined(p, j, true, why)
		return
	}
	session, last := p.session, r.last
	r.sumAt(j.Match.Seq, true, func(pos record.Pos, ok bool) {
		if r.joinOutdated(p, j, session, last) {
			return
		}
		why := r.needsResync(j)
		if why.Why == "" && (!ok || pos.Sum != j.Match.Sum) && j.Match.Seq+1 != r.first {
			why = health.Fact(health.WhyAnotherSum, j.Match.Seq)
		}
		if why.Why != "" {
			r.notJoined(p, j, true, why)
			return
		}
		r.follow(p, r.keeping(j), nil)
	})
}

// notJoined replies that this server refuses the Join or needs a resync.
func (r *Replica) notJoined(p *peer, j *wire.Join, resync bool, why health.Reason) {
	r.send(p, &wire.Joined{Epoch: j.Epoch, OK: resync, Resync: resync, Last: r.last, Reason: r.cfg.Say(why)})
}

// needsResync returns why records alone cannot bring this server to the master's state, or the zero Reason.
func (r *Replica) needsResync(j *wire.Join) health.Reason {
	switch held := r.maybeApplied(j.History); {
	case j.Match.Seq < held:
		return health.Fact(health.WhyImageAhead, held, j.Match.Seq)
	case j.Match.Seq > r.last.Seq:
		return health.Fact(health.WhyEndsAt, r.last.Seq, j.Match.Seq)
	}
	return health.Quote(r.forgot)
}

// keeping moves the Join's match to the end of this journal if we already follow its epoch. The whole tail
// came from that master; our greeting merely omitted the part not yet fsynced. Cutting it would be pointless,
// and after a crash the marks file would report the cut as data loss.
func (r *Replica) keeping(j *wire.Join) *wire.Join {
	if j.Epoch != r.hard.Following || j.Match.Seq >= r.last.Seq || r.last.Seq > j.Last {
		return j
	}
	k := *j
	k.Match = r.last
	return &k
}

// followByResync joins an epoch through a resync. Records that the master lacks are quarantined before the
// journal is reset, since the operator may need them.
func (r *Replica) followByResync(p *peer, j *wire.Join) {
	at := max(epochs.Records(r.journal(), epochs.Journal{History: j.History, Last: j.Last}), r.first-1)
	if r.blank() || r.hard.Resync != nil || at >= r.last.Seq {
		r.follow(p, j, nil)
		return
	}
	r.setAside(p, j, at, p.session, r.last)
}

// setAside quarantines the records above at, then follows by a resync. If the sum of at is unknown, because
// it and the next record are damaged, it tries lower numbers.
func (r *Replica) setAside(p *peer, j *wire.Join, at record.Seq, session uint64, last record.Pos) {
	r.sumAt(at, false, func(pos record.Pos, ok bool) {
		switch {
		case r.joinOutdated(p, j, session, last):
		case !ok && at >= r.first:
			r.setAside(p, j, at-1, session, last)
		case !ok:
			r.warn(NoteNotSetAside, "first", uint64(r.first), "last", uint64(last.Seq), "epoch", j.Epoch.String())
			r.follow(p, j, nil)
		default:
			r.warn(NoteOursSetAside, "first", uint64(at+1), "last", uint64(last.Seq), "epoch", j.Epoch.String())
			r.follow(p, j, &pos)
		}
	})
}

// refuseJoin answers a Join that cannot be followed.
func (r *Replica) refuseJoin(p *peer, j *wire.Join) bool {
	why := r.joinRefusal(p, j)
	if why.Why != "" {
		r.notJoined(p, j, false, why)
		if r.role() != wire.RoleCandidate || r.candidate.own { // otherwise the greeting holds no news and would only trigger another Join
			r.send(p, r.greeting())
		}
	}
	return why.Why != ""
}

// joinOutdated reports whether a Join became invalid during a lookup. It still replies, because the master is
// waiting.
func (r *Replica) joinOutdated(p *peer, j *wire.Join, session uint64, last record.Pos) bool {
	if p.session != session || r.refuseJoin(p, j) {
		return true
	}
	if r.last != last { // the previous master is still sending
		r.notJoined(p, j, false, health.Fact(health.WhyJournalMoved))
		return true
	}
	return false
}

// joinRefusal returns why an epoch cannot be followed, or the zero Reason.
func (r *Replica) joinRefusal(p *peer, j *wire.Join) health.Reason {
	switch {
	case j.Epoch.Server != p.id:
		return health.Fact(health.WhyNotItsEpoch, j.Epoch, p.id)
	case !r.mayPromise(j.Epoch):
		return health.Fact(health.WhyIsPromised, r.hard.Promised)
	case j.State.Epoch != j.Epoch || len(j.History) == 0 || j.History[len(j.History)-1].Epoch != j.Epoch:
		return health.Fact(health.WhyBadState)
	case !r.blank() && j.State.UUID != r.hard.State.UUID:
		return health.Fact(health.WhyOtherHere, r.cfg.Self, r.hard.State.UUID, j.State.UUID)
	case !r.blank() && !r.removed() && epochs.Parted(r.side(), &epochs.Side{Server: p.server(), State: &j.State, Following: j.Epoch, Journal: epochs.Journal{History: j.History, Last: j.Last}, Committed: j.Commit}):
		return health.Fact(health.WhyResolveFirst)
	case !contains(j.State.MemberIDs(), r.cfg.Self) || !contains(j.State.MemberIDs(), p.id):
		return health.Fact(health.WhyNotAmong, r.cfg.Self, p.id, j.State.MemberIDs())
	case r.cfg.Imageless:
		r.asCopy = true
		return health.Fact(health.WhyWasWitness)
	case r.initializing: // init began during the lookup
		return health.Fact(health.WhyFilling)
	}
	return health.Reason{}
}

// maybeApplied returns the highest number that the image may hold and history h may lack. An elected master
// has every committed record, but a forced one may not. In that case the image must be assumed to hold
// everything that was in the journal at startup.
func (r *Replica) maybeApplied(h []wire.EpochStart) record.Seq {
	if m := r.hard.Resync; m != nil && m.Target == 0 {
		return r.applyTo // the image is already marked inconsistent
	}
	theirs := epochs.Lacked(r.hard.History, h)
	forced := slices.ContainsFunc(theirs, func(s wire.EpochStart) bool { return s.Forced })
	if !forced || r.committedWith(theirs[0].Epoch.Server) && !slices.ContainsFunc(theirs, func(s wire.EpochStart) bool { return s.Loss }) {
		return r.applyTo
	}
	return max(r.applyTo, r.redo.journalEnd)
}

// committedWith reports whether every commit in this journal included server id. Only the former master can
// know: it stores each roster before committing under it, whereas a slave may have seen only the commit
// numbers.
func (r *Replica) committedWith(id record.ServerID) bool {
	st := &r.hard.State
	return st.Epoch == r.hard.Following && st.Master() == r.cfg.Self && inSync(st, id)
}

// follow carries out a Join. If aside is not nil, the records after it are quarantined before the resync.
func (r *Replica) follow(p *peer, j *wire.Join, aside *record.Pos) {
	if r.role() != wire.RoleSlave {
		r.stepDown(health.Fact(health.WhyLeadsEpoch, p.id, j.Epoch))
	}
	r.stopResync() // it used another master or link, and resumes once this Join is durable
	newEpoch := r.hard.Following != j.Epoch
	if m := r.hard.Resync; m != nil && !j.Resync && m.High > epochs.Common(epochs.Journal{History: r.hard.History, Last: max(r.last.Seq, m.High)}, epochs.Journal{History: j.History, Last: j.Last}) {
		r.warn(NoteCopiesAnew, "high", uint64(m.High), "epoch", j.Epoch.String())
		m.Restart()
		r.resync.ending = false
	}
	r.promise(j.Epoch)
	r.hard.Following = j.Epoch
	r.hard.Vow = record.Epoch{}
	if newer(&j.State, &r.hard.State) {
		r.hard.State = j.State
	}
	r.hard.History = j.History
	r.setPeers(r.hard.State.Members)
	r.recheckSplit() // a peer marked as split may belong to this epoch
	p = r.peer(p.id)
	r.takeover.hasLed(r.now)
	r.givenUp = nil
	r.slave = slave{master: p.id, joined: true, begin: j.History[len(j.History)-1].First.Seq, line: j.Last, floor: r.slave.floor, link: r.slave.link + 1}
	r.reads.Restart()
	if newEpoch {
		r.redo.to = 0 // the previous master's commit number may never be reached
		r.note(NoteFollowing, "epoch", j.Epoch.String(), "master", p.id.String(), "seq", uint64(j.Match.Seq))
	}
	var s saved.Store
	switch {
	case j.Resync:
		t, _ := writers.Decode(j.Table) // checked by onJoin
		r.beginResync(j.Match, t)
		s.Cut, s.Reset = aside, &j.Match
		t = r.tables.Applied.Clone()
		s.Table = &t
	case r.last.Seq > j.Match.Seq:
		r.warn(NoteSetAside, "first", uint64(j.Match.Seq+1), "last", uint64(r.last.Seq), "epoch", j.Epoch.String())
		r.cutTo(j.Match)
		s.Cut = &j.Match
	}
	// Earlier commits above the match were either abandoned or will be announced again.
	r.commit = max(r.applyTo, min(r.commit, j.Match.Seq))
	r.hard.Match = j.Match.Seq
	r.noteLease()
	s.Hard = r.hard.Clone()
	r.slave.acked = j.Match.Seq
	session := p.session
	r.flush()
	r.storeSeq(s, j.Match.Seq, func() {
		r.lease.granting = r.cfg.PeerTimeout * leaseParts / 8
		if p.session != session || r.hard.Following != j.Epoch {
			return
		}
		if r.forgot != "" {
			r.notJoined(p, j, true, health.Quote(r.forgot))
			return
		}
		r.send(p, &wire.Joined{Epoch: j.Epoch, OK: true, Last: j.Match})
		r.continueResync()
	})
	r.learnCommit(j.Commit)
	r.routeHeld()
	r.drawLine()
}

// tickSlave runs the slave's timers.
func (r *Replica) tickSlave() {
	r.mayCreate()
	r.askWhetherCreated()
	r.mayRestart()
	if r.role() != wire.RoleSlave || !r.slave.joined {
		return
	}
	for _, p := range r.peers { // a former master that was marked down may be responsive again
		if p.id != r.slave.master && p.state == health.Down && p.session != 0 && p.greeting != nil && !p.split && r.now.Sub(p.lastHeard) <= r.cfg.PeerTimeout {
			r.setState(p, health.Live, health.Reason{})
		}
	}
	p := r.peer(r.slave.master)
	if p == nil || p.session == 0 {
		return
	}
	r.askMissing(p)
	r.resume(p)
	if r.now.Sub(p.lastHeard) > r.cfg.PeerTimeout && p.state != health.Down {
		r.setState(p, health.Down, health.Fact(health.WhyMasterQuiet, r.cfg.PeerTimeout))
	} else if p.state == health.Down && r.now.Sub(p.lastHeard) <= r.cfg.PeerTimeout {
		r.setState(p, health.Live, health.Reason{})
	}
	r.reads.Late(time.Duration(r.now), roundAgain)
	r.askRound()
}
