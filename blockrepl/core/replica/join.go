package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a peer's status message on the master. Does: both ends of the exchange by which a slave starts to follow
// an epoch. Goes to: store.go and append.go, the two ends of the stream.
//
//	master  join      finds the last common record and sends Join
//	slave   onJoin    cuts its journal there, stores the epoch and sends Joined
//	master  onJoined  starts the stream
//
// join_resync.go has the cases in which records alone cannot bring the slave up to date.

// join sends a slave the position from which it must follow this epoch.
func (r *Replica) join(p *peer) {
	g := p.statusMessage
	if p.role == roster.Witness {
		if p.state == health.Down && g != nil && !p.split && !r.silent(p) { // it has left and returned on the same link
			r.setState(p, health.Live, health.Reason{})
		}
		r.sendRoster(p)
		return
	}
	if r.stable.Following != r.epoch() || p.session == 0 || g == nil || p.joined || p.joining || p.split {
		return
	}
	if r.epoch().Less(g.Promised) {
		r.fenced(p, g.Promised)
		return
	}
	if p.staleStatusMessage {
		if p.askedAt == 0 || r.now.Sub(p.askedAt) >= r.cfg.PeerTimeout/4 {
			p.askedAt = r.now
			r.send(p, &wire.Query{})
		}
		return
	}
	if g.Resyncing && !r.master.serving {
		if r.writesWaitFor(p.id) {
			// The peer lost its data after it promised. Exclude it, because its resync and our epoch would otherwise
			// wait for each other.
			p.needsCopy = true
			r.setState(p, health.Down, health.Fact(health.WhyCopying))
			r.autoExclude(p, health.Fact(health.WhyCopying))
			return
		}
		// Delay the peer's resync until this master serves, because it would copy extents to which this server has not
		// yet reapplied its journal.
		r.setState(p, health.Probe, health.Fact(health.WhyResyncWaits))
		return
	}
	if why := r.lossOf(p, g); why.Why != "" {
		r.joinResync(p, why)
		return
	}
	at := epochs.Common(r.journal(), epochs.SideOf(p.id, g).Journal)
	// A blank peer that took part in the volume's creation can follow from record 1. Any other needs a
	// resync: records may be trimmed, or the initial content came from an image.
	fresh := isFresh(g)
	m, _ := r.hard.State.Member(p.id)
	switch {
	case fresh && (r.first > 1 || !m.Votes || m.Server != p.server()):
		r.joinResync(p, health.Fact(health.WhyIsBlank))
		return
	case fresh && wire.Prefilled(r.hard.State.UUID) && !r.writesWaitFor(p.id): // the records lack the cloned content
		r.joinResync(p, health.Fact(health.WhyIsBlank))
		return
	case fresh && g.Size != r.hard.State.Size: // the peer promised the volume's creation with another size configured
		r.joinResync(p, health.Fact(health.WhyOtherSize, r.hard.State.Size, g.Size))
		return
	case at+1 < r.first:
		r.joinBelowFirst(p, at)
		return
	case at < r.master.unreadable:
		r.joinResync(p, health.Fact(health.WhyUnreadable, r.master.unreadable, r.cfg.Self))
		return
	case g.First > at+1 && g.Last.Seq > at:
		r.joinResync(p, health.Fact(health.WhyBeginsAbove, g.First, at))
		return
	}
	if p.failedMatch.failedAt != 0 && p.failedMatch.at == at && p.failedMatch.end == g.Last && r.now.Sub(p.failedMatch.failedAt) < refetchTimeouts*r.cfg.PeerTimeout {
		r.joinWithoutMatch(p)
		return
	}
	r.joinAt(p, at, func(pos record.Pos, ok bool) {
		if !ok || at+1 < r.first {
			r.matchUnreadable(p, at)
			return
		}
		p.failedMatch = failedMatch{}
		if at == g.Last.Seq && pos.Sum != g.Last.Sum && at > 0 {
			r.joinResync(p, health.Fact(health.WhyOtherSum, at, health.Sum(g.Last.Sum), health.Sum(pos.Sum)))
			return
		}
		r.sendJoin(p, pos, false)
	})
}

// isFresh reports whether the sender of g has never had a record of the volume.
func isFresh(g *wire.StatusMessage) bool {
	return g.UUID.IsZero() || g.Last.Seq == 0 && len(g.Epochs) == 0
}

// joinAt looks up the checksum of record number at, and passes the position to the function join. It drops the result
// if the link or this mastership ends first.
func (r *Replica) joinAt(p *peer, at record.Seq, join func(pos record.Pos, ok bool)) {
	p.joining = true
	m := r.master
	session := p.session
	r.sumAt(at, true, func(pos record.Pos, ok bool) {
		if r.master == m && p.session == session && p.joining {
			p.joining = false
			join(pos, ok)
		}
	})
}

func (r *Replica) sendJoin(p *peer, match record.Pos, resync bool) {
	p.joining = true
	p.vowed = false
	p.rosterSentAt = r.now
	// Drop the slave's queued changes, because they would be numbered above Join.Last, where the slave does not look
	// for them. The slave resends them.
	r.dropForwards(p)
	p.forwards = 0
	p.joinRoster = r.stable.State.Number
	j := &wire.Join{
		Epoch: r.epoch(), State: r.stable.State, Epochs: slices.Clone(r.hard.Epochs),
		Match: match, Resync: resync, Last: r.last.Seq, Commit: r.commit,
	}
	if resync {
		j.Table = r.clientMaps.Applied.Encode() // the client map as of record match, the last one applied
	}
	r.send(p, j)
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
	session := p.session
	last := r.last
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
		r.follow(p, r.extendMatch(j), nil)
	})
}

// notJoined replies that this server refuses the Join or needs a resync.
func (r *Replica) notJoined(p *peer, j *wire.Join, resync bool, why health.Reason) {
	r.send(p, &wire.Joined{Epoch: j.Epoch, OK: resync, Resync: resync, Last: r.last, Reason: r.cfg.Say(why)})
}

// refuseJoin sends a refusal if this server cannot follow the Join, and reports whether it did so.
func (r *Replica) refuseJoin(p *peer, j *wire.Join) bool {
	why := r.joinRefusal(p, j)
	if why.Why != "" {
		r.notJoined(p, j, false, why)
		// Skip the status message while our own candidacy is not durable. It would hold no news, and would only trigger
		// another Join.
		if r.role() != wire.RoleCandidate || r.candidate.ownPromised {
			r.send(p, r.statusMessage())
		}
	}
	return why.Why != ""
}

// joinRefusal returns why an epoch cannot be followed, or the zero Reason.
func (r *Replica) joinRefusal(p *peer, j *wire.Join) health.Reason {
	switch {
	case j.Epoch.Server != p.id:
		return health.Fact(health.WhyNotItsEpoch, j.Epoch, p.id)
	case !r.mayPromise(j.Epoch):
		return health.Fact(health.WhyIsPromised, r.hard.Promised)
	case j.State.Epoch != j.Epoch || len(j.Epochs) == 0 || j.Epochs[len(j.Epochs)-1].Epoch != j.Epoch:
		return health.Fact(health.WhyBadState)
	case !r.blank() && j.State.UUID != r.hard.State.UUID:
		return health.Fact(health.WhyOtherHere, r.cfg.Self, r.hard.State.UUID, j.State.UUID)
	case !r.blank() && !r.removed() && epochs.Parted(r.side(), &epochs.Side{Server: p.server(), State: &j.State, Following: j.Epoch, Journal: epochs.Journal{Epochs: j.Epochs, Last: j.Last}, Committed: j.Commit}):
		return health.Fact(health.WhyResolveFirst)
	case !contains(j.State.MemberIDs(), r.cfg.Self) || !contains(j.State.MemberIDs(), p.id):
		return health.Fact(health.WhyNotAmong, r.cfg.Self, p.id, j.State.MemberIDs())
	case r.cfg.Imageless, r.failedImage != nil:
		r.askedAsCopy = true
		return health.Fact(health.WhyWasWitness)
	case r.initializing: // `volume init` began to write this image while onJoin was looking up a checksum
		return health.Fact(health.WhyInitRunning)
	}
	return health.Reason{}
}

// joinOutdated reports whether a Join became invalid while this server was looking up a record's checksum. If the link
// is still up, it sends a refusal, because the master is waiting for a reply.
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

// extendMatch moves the Join's Match (the last common record) to the end of this journal if we already follow the
// Join's epoch. All our later records came from that master; our status message merely omitted those not yet fsynced.
// Truncating them would be pointless, and after a crash the high-water file would report the truncation as data loss.
func (r *Replica) extendMatch(j *wire.Join) *wire.Join {
	if j.Epoch != r.hard.Following || j.Match.Seq >= r.last.Seq || r.last.Seq > j.Last {
		return j
	}
	k := *j
	k.Match = r.last
	return &k
}

// follow makes this server a slave of the master p, as its Join says. If aside is not nil, the records after that
// position are quarantined before the resync.
func (r *Replica) follow(p *peer, j *wire.Join, aside *record.Pos) {
	if r.role() != wire.RoleSlave {
		r.stepDown(health.Fact(health.WhyLeadsEpoch, p.id, j.Epoch))
	}
	r.stopResync() // the resync used another master or link; it resumes once this Join is durable
	known := r.knownAfter(j)
	newEpoch := r.hard.Following != j.Epoch
	if m := r.hard.Resync; m != nil && !j.Resync && m.High > epochs.Common(epochs.Journal{Epochs: r.hard.Epochs, Last: max(r.last.Seq, m.High)}, epochs.Journal{Epochs: j.Epochs, Last: j.Last}) {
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
	r.hard.Epochs = j.Epochs
	r.setPeers(r.hard.State.Members)
	r.recheckSplit() // a peer marked as split may belong to this epoch
	p = r.peer(p.id)
	r.takeover.hasLed(r.now)
	r.givenUp = nil
	r.slave = slave{master: p.id, joined: true, epochStart: j.Epochs[len(j.Epochs)-1].First.Seq, forwardCutoff: j.Last, floor: r.slave.floor, link: r.slave.link + 1}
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
		s.Cut = aside
		s.Reset = &j.Match
		t = r.clientMaps.Applied.Clone()
		s.ClientMap = &t
	case r.last.Seq > j.Match.Seq:
		r.warn(NoteSetAside, "first", uint64(j.Match.Seq+1), "last", uint64(r.last.Seq), "epoch", j.Epoch.String())
		r.cutTo(j.Match)
		s.Cut = &j.Match
	}
	if m := r.hard.Resync; m != nil {
		m.Known = known
	}
	// Lower the commit number to the last common record. Earlier commits above that record were either abandoned or
	// will be announced again.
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
		if r.distrustReason != "" {
			r.notJoined(p, j, true, health.Quote(r.distrustReason))
			return
		}
		r.send(p, &wire.Joined{Epoch: j.Epoch, OK: true, Last: j.Match})
		r.continueResync()
	})
	r.learnCommit(j.Commit)
	r.routePending()
	r.settleForwards()
}

// onJoined handles a slave's reply to the master's Join. If the slave follows, it starts streaming records to it.
func (r *Replica) onJoined(p *peer, j *wire.Joined) {
	if r.role() != wire.RoleMaster || j.Epoch != r.epoch() || !p.joining {
		return
	}
	p.joining = false
	p.readRound = 0 // a slave that has opened the volume again counts its rounds anew
	switch {
	case !j.OK:
		// Send the roster separately from the Join, because even a server that is being removed must accept it.
		p.refusedAt = r.now
		p.rosterSentAt = 0
		r.setState(p, health.Probe, health.Fact(health.WhyDoesNotJoin, j.Reason))
		return
	case j.Resync:
		r.joinResync(p, health.Quote(j.Reason))
		return
	case j.Last.Seq > r.last.Seq:
		r.closeLink(p, health.Fact(health.WhyJoinedAbove, j.Last.Seq, r.last.Seq))
		return
	case j.Last.Seq+1 < r.first && !p.borrows:
		r.closeLink(p, health.Fact(health.WhyNotKept, j.Last.Seq+1))
		return
	}
	if j.Last.Seq > p.durable {
		p.stalledSince = 0
	}
	p.joined, p.refusedAt, p.ackEpoch, p.durable, p.probation.At = true, 0, r.epoch(), j.Last.Seq, probation.Behind
	// Use the free space from the peer's status message until its first acknowledgement.
	p.freeBytes = p.statusMessage.Free
	p.imageSpace = wire.ImageSpace{}
	p.fullSince = 0
	p.recordsShed = false
	p.statusMessage.Promised = r.epoch()
	p.streamed = r.last.Seq
	p.batchDue = 0
	p.commitSent = r.commit
	p.progressAt = r.now
	// Guess whether the peer is resyncing. Its first acknowledgement corrects the guess before writes can wait for the
	// peer (probation.Account).
	p.resyncing = p.state == health.Resync || p.statusMessage.Resyncing
	r.remember(p, j.Last)
	switch {
	case !p.resyncing:
		r.setState(p, health.CatchUp, health.Reason{})
	case p.state != health.Resync:
		r.setState(p, health.Resync, health.Fact(health.WhyBeingCopied))
	}
	r.out.Streams = append(r.out.Streams, Stream{To: p.id, Session: p.session, Epoch: r.epoch(), From: j.Last.Seq + 1, End: r.last.Seq})
	r.master.lead.Accepted(p.server(), p.joinRoster)
	r.settle()
	r.sendRoster(p) // the roster may have changed since the Join was sent
	r.updatePeerState(p)
}
