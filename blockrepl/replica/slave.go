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

// Comes from: the master's Join and Append frames. Does: makes this journal agree
// with the master's, takes records in strict sequence, requests what is missing.
// Goes to: Store, then Ack; Apply when the commit number says so.

// slave is what only a slave has.
type slave struct {
	master record.ServerID
	joined bool       // our journal equals the master's up to last
	begin  record.Seq // number of the epoch record: commit numbers count from there
	line   record.Seq // forwards of older links are found up to here, or never
	lined  bool       // the line was reached and drawn
	window tail.Window
	acked  record.Seq // told to the master
	asked  record.Seq // requested up to here
	askAt  Time
	beat   *wire.Heartbeat // the newest, for status
	index  uint64          // Forwards sent on this link
	link   uint64          // counts masters and links to them
	out    []*Op           // forwarded in this Step
	floor  record.Seq
	// stalled: at the last heartbeat records were missing behind stalledAt. If
	// nothing came until the next, the end of the stream was lost.
	stalled   bool
	stalledAt record.Seq
	full      bool // records were refused for want of room, and are asked for when there is some
}

// onJoin makes this server follow an epoch: what the journal holds above the
// last common record is set aside, in one batch with the promise.
func (r *Replica) onJoin(p *peer, j *wire.Join) {
	if has := max(j.Commit, j.Match.Seq); has > j.Last {
		r.closeLink(p, health.Fact(health.WhyJoinAbove, j.Epoch, has, j.Last))
		return
	}
	if r.notWhileFilling(p, j) || r.refuseJoin(p, j) {
		return
	}
	if j.Resync {
		if _, err := writers.Decode(j.Table); err != nil {
			r.notJoined(p, j, false, health.Told(err.Error()))
			return
		}
		r.followAnew(p, j)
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

// notJoined tells the master why this server does not follow, or only by a resync.
func (r *Replica) notJoined(p *peer, j *wire.Join, resync bool, why health.Reason) {
	r.send(p, &wire.Joined{Epoch: j.Epoch, OK: resync, Resync: resync, Last: r.last, Reason: r.cfg.Say(why)})
}

// needsResync says why the master's records would not bring this server to its state, or nothing.
func (r *Replica) needsResync(j *wire.Join) health.Reason {
	switch held := r.maybeApplied(j.History); {
	case j.Match.Seq < held:
		return health.Fact(health.WhyImageAhead, held, j.Match.Seq)
	case j.Match.Seq > r.last.Seq:
		return health.Fact(health.WhyEndsAt, r.last.Seq, j.Match.Seq)
	}
	return health.Told(r.forgot)
}

// keeping moves the place from which an epoch is followed to the end of this
// journal, when the epoch is followed already: all of its tail came from that
// master, only what was not yet fsynced when the link opened is missing in our
// greeting. To set it aside would be for nothing, and a crash right after it would
// look like a loss to the marks, which remember those records as durable.
func (r *Replica) keeping(j *wire.Join) *wire.Join {
	if j.Epoch != r.hard.Following || j.Match.Seq >= r.last.Seq || r.last.Seq > j.Last {
		return j
	}
	k := *j
	k.Match = r.last
	return &k
}

// followAnew follows an epoch by a resync. Records that the master's history does
// not have are set aside before the journal begins anew: somebody may miss them.
func (r *Replica) followAnew(p *peer, j *wire.Join) {
	at := max(epochs.Records(r.journal(), epochs.Journal{History: j.History, Last: j.Last}), r.first-1)
	if r.blank() || r.hard.Resync != nil || at >= r.last.Seq {
		r.follow(p, j, nil)
		return
	}
	r.setAside(p, j, at, p.session, r.last)
}

// setAside follows an epoch by a resync, and sets aside what is above number at, or
// above the next one below it whose sum is known: of two damaged records in a row
// nothing tells the first one's.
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
		if r.role() != wire.RoleCandidate || r.candidate.own { // else it tells nothing new, and the next Join would come at once
			r.send(p, r.greeting())
		}
	}
	return why.Why != ""
}

// joinOutdated reports whether a Join, for which a sum was looked up meanwhile, can no
// longer be followed. It is answered all the same: the master waits for that.
func (r *Replica) joinOutdated(p *peer, j *wire.Join, session uint64, last record.Pos) bool {
	if p.session != session || r.refuseJoin(p, j) {
		return true
	}
	if r.last != last { // the master of before still sends
		r.notJoined(p, j, false, health.Fact(health.WhyJournalMoved))
		return true
	}
	return false
}

// joinRefusal says why an epoch cannot be followed, or nothing.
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
	case r.filling: // since it was asked
		return health.Fact(health.WhyFilling)
	}
	return health.Reason{}
}

// maybeApplied is the highest number that the image can hold and that the
// epochs of history h may lack. A mastership that began by the rules lacks
// nothing that was committed anywhere; one that people forced may. Then this image may
// hold whatever its journal held at the start of this run.
func (r *Replica) maybeApplied(h []wire.EpochStart) record.Seq {
	if m := r.hard.Resync; m != nil && m.Target == 0 {
		return r.applyTo // the mark says that the image is a mixture anyway
	}
	theirs := epochs.Lacked(r.hard.History, h)
	forced := slices.ContainsFunc(theirs, func(s wire.EpochStart) bool { return s.Forced })
	if !forced || r.committedWith(theirs[0].Epoch.Server) && !slices.ContainsFunc(theirs, func(s wire.EpochStart) bool { return s.Loss }) {
		return r.applyTo
	}
	return max(r.applyTo, r.redo.journalEnd)
}

// committedWith reports whether nothing that this journal holds above id's was committed
// without it. Only who was the master knows: each roster that it committed by is durable
// here before it counts, whereas a slave may have heard of the numbers alone.
func (r *Replica) committedWith(id record.ServerID) bool {
	st := &r.hard.State
	return st.Epoch == r.hard.Following && st.Master() == r.cfg.Self && inSync(st, id)
}

// follow carries out a Join. aside is where the tail begins that is set aside
// before a resync, nil when there is none.
func (r *Replica) follow(p *peer, j *wire.Join, aside *record.Pos) {
	if r.role() != wire.RoleSlave {
		r.stepDown(health.Fact(health.WhyLeadsEpoch, p.id, j.Epoch))
	}
	r.stopResync() // from another master, or over another link; it goes on when this Join is durable
	newEpoch := r.hard.Following != j.Epoch
	if m := r.hard.Resync; m != nil && !j.Resync && m.High > epochs.Common(epochs.Journal{History: r.hard.History, Last: max(r.last.Seq, m.High)}, epochs.Journal{History: j.History, Last: j.Last}) {
		r.warn(NoteCopiesAnew, "high", uint64(m.High), "epoch", j.Epoch.String())
		m.Anew()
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
	r.unresolved() // whichever server the mark names, it is of this epoch now or will be
	p = r.peer(p.id)
	r.takeover.hasLed(r.now)
	r.letGo = nil
	r.slave = slave{master: p.id, joined: true, begin: j.History[len(j.History)-1].First.Seq, line: j.Last, floor: r.slave.floor, link: r.slave.link + 1}
	r.reads.Anew()
	if newEpoch {
		r.redo.to = 0 // what the master before had committed may never come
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
	// What was committed above in the epochs before was given up, or is told again.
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
			r.notJoined(p, j, true, health.Told(r.forgot))
			return
		}
		r.send(p, &wire.Joined{Epoch: j.Epoch, OK: true, Last: j.Match})
		r.continueResync()
	})
	r.heardCommit(j.Commit)
	r.routeHeld()
	r.drawLine()
}

// onAppend takes records of the stream.
func (r *Replica) onAppend(p *peer, a *wire.Append) {
	if r.adopt(p, a) {
		return
	}
	if r.hard.Following != a.Epoch || !r.takes(a.Epoch) || r.role() != wire.RoleSlave || r.slave.master != p.id {
		if r.now.Sub(p.lastRefusal) >= r.cfg.PeerTimeout/4 || p.lastRefusal == 0 {
			p.lastRefusal = r.now
			r.send(p, r.greeting()) // fences a master of an older epoch
		}
		return
	}
	if !r.slave.joined {
		return
	}
	for _, rec := range a.Records {
		if !r.offer(p, rec) {
			return
		}
	}
	r.askMissing(p)
	r.slave.floor = max(r.slave.floor, a.Floor)
	r.heardCommit(a.Commit)
	r.drawLine()
}

// offer takes one record: next, duplicate or early. False: the link was closed.
func (r *Replica) offer(p *peer, rec *record.Record) bool {
	switch {
	case rec.Seq <= r.last.Seq:
		r.count("records_duplicate", 1)
		if sum, ok := r.sums.At(rec.Seq); ok && sum != rec.Sum {
			r.warn(NoteOtherRecord, "peer", p.id.String(), "seq", uint64(rec.Seq))
			r.closeLink(p, health.Fact(health.WhyOtherSum, rec.Seq, health.Sum(rec.Sum), health.Sum(sum)))
			return false
		}
		return true
	case r.refuses(rec):
		return true
	case rec.Seq > r.last.Seq+1:
		r.count("records_early", 1)
		r.slave.window.Hold(rec)
		return true
	}
	if !r.append1(p, rec) {
		return false
	}
	for {
		next := r.slave.window.Take(r.last.Seq + 1)
		if next == nil {
			return true
		}
		if !r.append1(p, next) {
			return false
		}
	}
}

// append1 appends the next record if it continues our past.
func (r *Replica) append1(p *peer, rec *record.Record) bool {
	if why := r.strays(rec); why.Why != "" {
		r.warn(NoteStrayRecord, "peer", p.id.String(), "seq", uint64(rec.Seq), "epoch", rec.Epoch.String(), "reason", []health.Reason{why})
		r.slave.window.Clear()
		r.closeLink(p, why)
		return false
	}
	r.push(rec)
	r.hearHeld(rec)
	return true
}

// strays says why the next record does not continue our past, or nothing.
func (r *Replica) strays(rec *record.Record) health.Reason {
	switch {
	case rec.Volume != r.hard.State.UUID:
		return health.Fact(health.WhyRecordVolume, rec.Seq, rec.Volume, r.hard.State.UUID)
	case rec.Epoch.Compare(r.hard.Following) > 0:
		return health.Fact(health.WhyRecordEpoch, rec.Seq, rec.Epoch, r.hard.Following)
	case rec.Prev != r.last.Sum:
		return health.Fact(health.WhyRecordPrev, rec.Seq, rec.Epoch, health.Sum(rec.Prev), r.last)
	}
	return health.Reason{}
}

// askMissing requests the gap before the lowest early record.
func (r *Replica) askMissing(p *peer) {
	first, ok := r.slave.window.First()
	if !ok {
		r.slave.asked = 0
		return
	}
	if r.slave.asked >= first-1 && r.now < r.slave.askAt {
		r.wake(r.slave.askAt)
		return
	}
	r.slave.asked, r.slave.askAt = first-1, r.now.Add(requestAgain)
	r.count("requests_sent", 1)
	r.send(p, &wire.Request{Epoch: r.hard.Following, From: r.last.Seq + 1, To: first - 1})
	r.wake(r.slave.askAt)
}

// heardCommit takes in the master's commit number. It counts from the epoch
// record on: a master that has only begun does not know yet what was committed.
func (r *Replica) heardCommit(c record.Seq) {
	if !r.slave.joined || c < r.slave.begin {
		return
	}
	if c > r.commit {
		r.commit = c
		r.rememberMaster()
	}
	if r.redo.to == 0 {
		r.redo.to = r.commit
	}
	r.redone()
	if r.stopID != 0 {
		// A master that handed over may go when the next one serves: its epoch
		// record is durable on the whole set, of which this server still is one.
		id := r.stopID
		r.stopID = 0
		r.depart(id)
	}
}

// tickSlave looks at the clock.
func (r *Replica) tickSlave() {
	r.mayCreate()
	r.askWhetherCreated()
	r.mayRestart()
	if r.role() != wire.RoleSlave || !r.slave.joined {
		return
	}
	for _, p := range r.peers { // a master that was silent and is followed no more speaks again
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
