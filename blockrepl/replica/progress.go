package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a peer's greeting, its answers and acknowledgements. Does: finds
// the last common record, brings the peer on from there.
// Goes to: change.go (commitMore).

// join tells a slave where it has to begin following this epoch.
func (r *Replica) join(p *peer) {
	g := p.greeting
	if p.role == roster.Witness {
		r.tell(p)
		return
	}
	if r.stable.Following != r.epoch() || p.session == 0 || g == nil || p.joined || p.joining || p.split {
		return
	}
	if r.epoch().Less(g.Promised) {
		r.fenced(p, g.Promised)
		return
	}
	if p.stale {
		if p.askedAt == 0 || r.now.Sub(p.askedAt) >= r.cfg.PeerTimeout/4 {
			p.askedAt = r.now
			r.send(p, &wire.Query{})
		}
		return
	}
	if g.Resyncing && !r.master.serving {
		if r.waited(p.id) {
			// Each would wait for the other. It promised before it lost what it had.
			p.needsCopy = true
			r.setState(p, health.Down, health.Fact(health.WhyCopying))
			r.leaveOut(p, health.Fact(health.WhyCopying))
			return
		}
		// It would read extents that this server's redo has not reached yet.
		r.setState(p, health.Probe, health.Fact(health.WhyResyncWaits))
		return
	}
	if why := r.lostPast(p, g); why.Why != "" {
		r.joinResync(p, why)
		return
	}
	at := epochs.Common(r.journal(), epochs.SideOf(p.id, g).Journal)
	// One that promised the volume's creation votes and follows from its first record. Later, and where the
	// content came from a server's image, the records do not have all of it.
	fresh := g.UUID.IsZero() || g.Last.Seq == 0 && len(g.History) == 0
	m, _ := r.hard.State.Member(p.id)
	switch {
	case fresh && (r.first > 1 || !m.Votes || m.Server != p.server()):
		r.joinResync(p, health.Fact(health.WhyIsBlank))
		return
	case fresh && g.Size != r.hard.State.Size: // it promised the creation with another configuration
		r.joinResync(p, health.Fact(health.WhyOtherSize, r.hard.State.Size, g.Size))
		return
	case at+1 < r.first:
		r.joinResync(p, health.Fact(health.WhyNotKept, at+1))
		return
	case at < r.master.unreadable:
		r.joinResync(p, health.Fact(health.WhyUnreadable, r.master.unreadable, r.cfg.Self))
		return
	case g.First > at+1 && g.Last.Seq > at:
		r.joinResync(p, health.Fact(health.WhyBeginsAbove, g.First, at))
		return
	}
	if p.past.asked != 0 && p.past.at == at && p.past.end == g.Last && r.now.Sub(p.past.asked) < pastAgain*r.cfg.PeerTimeout {
		r.withoutPast(p)
		return
	}
	r.joinAt(p, at, func(pos record.Pos, ok bool) {
		if !ok || at+1 < r.first {
			r.unknownPast(p, at)
			return
		}
		p.past = past{}
		if at == g.Last.Seq && pos.Sum != g.Last.Sum && at > 0 {
			r.joinResync(p, health.Fact(health.WhyOtherSum, at, health.Sum(g.Last.Sum), health.Sum(pos.Sum)))
			return
		}
		r.sendJoin(p, pos, false)
	})
}

// joinAt looks up the sum of the number behind which a slave is to follow, and goes on with join,
// unless the slave's link or this epoch ends meanwhile.
func (r *Replica) joinAt(p *peer, at record.Seq, join func(pos record.Pos, ok bool)) {
	p.joining = true
	m, session := r.master, p.session
	r.sumAt(at, true, func(pos record.Pos, ok bool) {
		if r.master == m && p.session == session && p.joining {
			p.joining = false
			join(pos, ok)
		}
	})
}

// unknownPast is what becomes of a peer when nothing tells the sum of the last common
// number: it and the next record are damaged here, and no other server has them. While
// our own image lacks one of them, the damage is ours: to forget the peer would be the
// end of this server, which can apply nothing any more, and of who can go on without.
func (r *Replica) unknownPast(p *peer, at record.Seq) {
	if at+1 < r.first {
		r.joinResync(p, health.Fact(health.WhyNotKept, at))
		return
	}
	p.past = past{asked: r.now, at: at, end: p.greeting.Last}
	r.withoutPast(p)
}

// withoutPast goes on with what unknownPast found.
func (r *Replica) withoutPast(p *peer) {
	if at := p.past.at; at >= r.applied {
		p.past.hole = at + 1
		r.setState(p, health.Probe, health.Fact(health.WhyDamagedHere, at+1))
		return
	}
	p.past.hole = 0
	r.joinResync(p, health.Fact(health.WhyUnreadable, p.past.at, r.cfg.Self))
}

// lostPast says why the peer cannot simply catch up although it is no newcomer.
func (r *Replica) lostPast(p *peer, g *wire.Greeting) health.Reason {
	if why := r.amnesia(p, g); why.Why != "" {
		return why
	}
	if m, ok := r.state().Synced(p.id); ok && m.Incarnation != g.Incarnation {
		return health.Fact(health.WhyReplaced, g.Incarnation, m.Incarnation)
	}
	return health.Reason{}
}

// joinResync begins the copying of the image: the slave's journal starts anew
// behind what our image holds now, and our records from there are kept for it
// (its durable number is the floor). Not behind our journal's end: an extent that
// is read before those records are applied lacks them, and nobody would send
// them; and what is not committed may yet be taken back.
//
// Not while the slave counts as in sync: its acknowledgements were relied on, also to
// let records go here that it turns out to miss, so only the authority lets it go
// (rule 10).
func (r *Replica) joinResync(p *peer, why health.Reason) {
	if r.waited(p.id) {
		p.needsCopy = true
		r.setState(p, health.Down, why)
		r.leaveOut(p, why)
		return
	}
	if !r.master.serving {
		r.setState(p, health.Probe, health.Reason{Why: health.WhyResyncLater, Cause: &why})
		r.tellBlank(p) // which may need its vote: it does not accept the roster by joining
		return
	}
	if p.refused == 0 { // else it is called so when it joins, not in turn with what keeps it from that
		r.setState(p, health.Resync, why)
	}
	begin := r.applied
	r.joinAt(p, begin, func(base record.Pos, ok bool) {
		if !ok || base.Seq != r.tables.Applied.AsOf {
			return // looked up too slowly; the next tick tries again
		}
		r.sendJoin(p, base, true)
	})
}

func (r *Replica) sendJoin(p *peer, match record.Pos, resync bool) {
	p.joining, p.vowed, p.toldAt = true, false, r.now
	// They are above the line that this Join draws: the slave forwards them anew.
	r.dropForwards(p)
	p.forwards, p.state0 = 0, r.stable.State.Number
	j := &wire.Join{
		Epoch: r.epoch(), State: r.stable.State, History: slices.Clone(r.hard.History),
		Match: match, Resync: resync, Last: r.last.Seq, Commit: r.commit,
	}
	if resync {
		j.Table = r.tables.Applied.Encode() // as applied, which is at match
	}
	r.send(p, j)
}

// onJoined starts the stream.
func (r *Replica) onJoined(p *peer, j *wire.Joined) {
	if r.role() != wire.RoleMaster || j.Epoch != r.epoch() || !p.joining {
		return
	}
	p.joining = false
	switch {
	case !j.OK:
		p.refused, p.toldAt = r.now, 0 // nor has it accepted the roster: one that leaves the volume must do that all the same
		r.setState(p, health.Probe, health.Fact(health.WhyDoesNotJoin, j.Reason))
		return
	case j.Resync:
		r.joinResync(p, health.Told(j.Reason))
		return
	case j.Last.Seq > r.last.Seq:
		r.closeLink(p, health.Fact(health.WhyJoinedAbove, j.Last.Seq, r.last.Seq))
		return
	case j.Last.Seq+1 < r.first:
		r.closeLink(p, health.Fact(health.WhyNotKept, j.Last.Seq+1))
		return
	}
	if j.Last.Seq > p.durable {
		p.stalled = 0
	}
	p.joined, p.refused, p.ackEpoch, p.durable, p.back.At = true, 0, r.epoch(), j.Last.Seq, probation.Behind
	p.free, p.image = p.greeting.Free, wire.Room{} // until its first answer
	p.full, p.shed = 0, false
	p.greeting.Promised = r.epoch()
	p.streamed, p.gather, p.told, p.moved = r.last.Seq, 0, r.commit, r.now
	// Its first acknowledgement says it for sure, before writes can wait for it (probation.Account).
	p.resyncing = p.state == health.Resync || p.greeting.Resyncing
	r.remember(p, j.Last)
	switch {
	case !p.resyncing:
		r.setState(p, health.CatchUp, health.Reason{})
	case p.state != health.Resync:
		r.setState(p, health.Resync, health.Fact(health.WhyBeingCopied))
	}
	r.out.Streams = append(r.out.Streams, Stream{To: p.id, Session: p.session, Epoch: r.epoch(), From: j.Last.Seq + 1, End: r.last.Seq})
	r.master.lead.Accepted(p.server(), p.state0)
	r.settle()
	r.tell(p) // the roster may have changed since
	r.progressed(p)
}

// onAck counts an acknowledgement, if epoch, incarnation, number and sum are
// those of our own past (rule 5).
func (r *Replica) onAck(p *peer, a *wire.Ack) {
	if r.role() != wire.RoleMaster || !p.joined || a.Epoch != r.epoch() || a.Incarnation != p.incarnation {
		r.count("acks_ignored", 1)
		return
	}
	if a.Durable.Seq > r.last.Seq {
		r.closeLink(p, health.Fact(health.WhyAcksAbove, a.Durable.Seq, r.last.Seq))
		return
	}
	if sum, ok := r.sums.At(a.Durable.Seq); ok && sum != a.Durable.Sum {
		r.warn(NoteForeignAck, "peer", p.id.String(), "seq", uint64(a.Durable.Seq))
		r.closeLink(p, health.Fact(health.WhyOtherSum, a.Durable.Seq, health.Sum(a.Durable.Sum), health.Sum(sum)))
		return
	}
	p.free, p.image, p.resyncing = a.Free, a.Image, a.Resyncing
	p.applied = max(p.applied, a.Applied)
	if a.Durable.Seq > p.durable {
		if inSync(r.state(), p.id) {
			r.master.pace.Acknowledged(p.id, p.durable, a.Durable.Seq, time.Duration(r.now))
		}
		p.outrun.Takes(r.held(a.Durable.Seq), r.kept.Above(p.durable)-r.kept.Above(a.Durable.Seq))
		p.durable, p.moved, p.stalled = a.Durable.Seq, r.now, 0
		r.remember(p, a.Durable)
	}
	r.progressed(p)
}

// progressed names the peer's state after news of it.
func (r *Replica) progressed(p *peer) {
	switch {
	case !p.joined:
	case p.resyncing:
		if p.state != health.Resync {
			r.setState(p, health.Resync, health.Fact(health.WhyBeingCopied))
		}
	case p.durable+liveLag >= r.last.Seq && r.kept.Above(p.durable) <= liveLagBytes && p.state != health.Live:
		r.setState(p, health.Live, health.Reason{})
	case p.state == health.Down || p.state == health.Resync:
		r.setState(p, health.CatchUp, health.Reason{})
	}
}

// onRequest sends records again that a slave misses.
func (r *Replica) onRequest(p *peer, q *wire.Request) {
	if r.role() == wire.RoleSlave && q.Epoch.Server == p.id && q.Epoch == r.hard.Promised && q.Epoch != r.hard.Following {
		r.lendTail(p, q)
		return
	}
	if r.role() != wire.RoleMaster || !p.joined || q.Epoch != r.epoch() {
		return
	}
	if q.From < r.first || q.From > q.To || q.From > r.last.Seq {
		r.warn(NoteNotKept, "peer", p.id.String(), "from", uint64(q.From), "to", uint64(q.To), "first", uint64(r.first))
		r.closeLink(p, health.Fact(health.WhyAsksFor, q.From, q.To, r.first, r.last.Seq))
		return
	}
	r.count("requests_served", 1)
	r.out.Streams = append(r.out.Streams, Stream{To: p.id, Session: p.session, Epoch: r.epoch(), From: q.From, End: r.last.Seq})
}

// mending notes that the other servers are asked for a record, or with 0 that they have given it.
func (r *Replica) mending(seq record.Seq) {
	if r.master == nil {
		return
	}
	if r.master.mending = seq; seq == 0 {
		r.master.hole = 0 // if there is another one, the next stream finds it
	}
}

// unreadable ends the streams that would need the record. What the image holds is
// taken for no longer kept by who joins, so that those who lack it get it with the
// image. A record above that is all there is of it: whoever needs it waits, and it is
// tried again with a later link.
func (r *Replica) unreadable(ev Unreadable) {
	seq := ev.Seq
	if ev.Apply {
		r.unappliable(seq)
		return
	}
	why := health.Fact(health.WhyUnreadable, seq, r.cfg.Self)
	if r.role() != wire.RoleMaster {
		if p := r.peer(r.hard.Promised.Server); p != nil && r.hard.Promised != r.hard.Following {
			r.closeLink(p, why) // a tail was lent
		}
		return
	}
	if seq <= r.applied {
		r.master.unreadable = max(r.master.unreadable, seq)
	} else {
		r.master.hole = seq
	}
	for _, p := range r.peers {
		if p.joined && p.durable < seq {
			r.warn(NoteStreamEnds, "peer", p.id.String(), "seq", uint64(seq), "applied", uint64(r.applied))
			r.closeLink(p, why)
		}
	}
}

// unappliable: this server's image can never hold record seq from its own journal, nor
// anything above. A slave's master has an image that does, so that this one's past is
// given up for it; until then it is not believed, since it lacks what it has
// acknowledged. Any other server may have the only copy of what is above: it fails, and
// whoever has the record may be there at its next start.
func (r *Replica) unappliable(seq record.Seq) {
	if seq <= r.applied || seq > r.applyTo {
		return // the journal began anew since
	}
	if r.role() == wire.RoleSlave && r.slave.joined {
		r.hole = seq
		r.forgets(health.Fact(health.WhyImageLacks, seq))
		return
	}
	r.failAt(seq)
}

// failAt ends this server's part at a record that its image can never hold.
func (r *Replica) failAt(seq record.Seq) {
	r.hole = seq
	r.out.Fail = &Failed{What: "journal", Err: errors.New(r.cfg.Say(health.Fact(health.WhyImageLacks, seq)))}
}
