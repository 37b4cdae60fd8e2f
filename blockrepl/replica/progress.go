package replica

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a peer's greeting and replies. Does: finds the last common record and starts the peer's stream
// or resync from there. Goes to: commit.go.

// join sends a slave the position from which it must follow this epoch.
func (r *Replica) join(p *peer) {
	g := p.greeting
	if p.role == roster.Witness {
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
	if p.stale {
		if p.askedAt == 0 || r.now.Sub(p.askedAt) >= r.cfg.PeerTimeout/4 {
			p.askedAt = r.now
			r.send(p, &wire.Query{})
		}
		return
	}
	if g.Resyncing && !r.master.serving {
		if r.waited(p.id) {
			// The peer lost its data after it promised. Its resync and our epoch would wait for each other.
			p.needsCopy = true
			r.setState(p, health.Down, health.Fact(health.WhyCopying))
			r.autoExclude(p, health.Fact(health.WhyCopying))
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
	// A blank peer that took part in the volume's creation can follow from record 1. Any other needs a
	// resync: records may be trimmed, or the initial content came from an image.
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

// joinAt looks up the sum of record at and passes it to join, unless the link or this epoch ends first.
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

// unknownPast handles a failed lookup of the last common record: it and its successor are damaged here, and
// no peer has them. If our image lacks one of them too, the fault is ours. Excluding the peer would leave
// only this server, which can no longer apply records.
func (r *Replica) unknownPast(p *peer, at record.Seq) {
	if at+1 < r.first {
		r.joinResync(p, health.Fact(health.WhyNotKept, at))
		return
	}
	p.past = past{asked: r.now, at: at, end: p.greeting.Last}
	r.withoutPast(p)
}

// withoutPast resyncs the peer after a failed lookup, or reports the hole if our image lacks the record.
func (r *Replica) withoutPast(p *peer) {
	if at := p.past.at; at >= r.applied {
		p.past.hole = at + 1
		r.setState(p, health.Probe, health.Fact(health.WhyDamagedHere, at+1))
		return
	}
	p.past.hole = 0
	r.joinResync(p, health.Fact(health.WhyUnreadable, p.past.at, r.cfg.Self))
}

// lostPast returns why a known peer cannot simply catch up, or the zero Reason.
func (r *Replica) lostPast(p *peer, g *wire.Greeting) health.Reason {
	if why := r.amnesia(p, g); why.Why != "" {
		return why
	}
	if m, ok := r.state().Synced(p.id); ok && m.Incarnation != g.Incarnation {
		return health.Fact(health.WhyReplaced, g.Incarnation, m.Incarnation)
	}
	return health.Reason{}
}

// joinResync starts a resync. The slave's journal restarts after our applied number, and we keep all later
// records for it. Our journal's end would be the wrong base: extents read now lack the unapplied records,
// which would never be sent, and uncommitted records may still be cut.
//
// An in-sync slave must be excluded through the roster first, because commits and trims have relied on its
// acknowledgements (rule M10).
func (r *Replica) joinResync(p *peer, why health.Reason) {
	if r.waited(p.id) {
		p.needsCopy = true
		r.setState(p, health.Down, why)
		r.autoExclude(p, why)
		return
	}
	if !r.master.serving {
		r.setState(p, health.Probe, health.Reason{Why: health.WhyResyncLater, Cause: &why})
		r.sendRosterEvenIfBlank(p) // the roster may need its vote, and no Join delivers it yet
		return
	}
	if p.refused == 0 { // after a refusal keep showing its reason until the peer joins
		r.setState(p, health.Resync, why)
	}
	begin := r.applied
	r.joinAt(p, begin, func(base record.Pos, ok bool) {
		if !ok || base.Seq != r.tables.Applied.AsOf {
			return // the image advanced during the lookup; the next tick retries
		}
		r.sendJoin(p, base, true)
	})
}

func (r *Replica) sendJoin(p *peer, match record.Pos, resync bool) {
	p.joining, p.vowed, p.rosterSentAt = true, false, r.now
	// Queued forwards would land above this Join's line, and the slave will resend them.
	r.dropForwards(p)
	p.forwards, p.joinRoster = 0, r.stable.State.Number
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
		p.refused, p.rosterSentAt = r.now, 0 // send the roster separately: even a server being removed must accept it
		r.setState(p, health.Probe, health.Fact(health.WhyDoesNotJoin, j.Reason))
		return
	case j.Resync:
		r.joinResync(p, health.Quote(j.Reason))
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
	p.joined, p.refused, p.ackEpoch, p.durable, p.probation.At = true, 0, r.epoch(), j.Last.Seq, probation.Behind
	p.free, p.image = p.greeting.Free, wire.Room{} // until its first answer
	p.full, p.shed = 0, false
	p.greeting.Promised = r.epoch()
	p.streamed, p.gather, p.commitSent, p.moved = r.last.Seq, 0, r.commit, r.now
	// This is a guess. The first acknowledgement corrects it before writes can wait for the peer
	// (probation.Account).
	p.resyncing = p.state == health.Resync || p.greeting.Resyncing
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
	r.sendRoster(p) // the roster may have changed since
	r.progressed(p)
}

// progressed updates a peer's state from its position.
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

// onRequest resends records that a slave is missing.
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

// mending records that a damaged record is being fetched from peers, or with 0 that it has arrived.
func (r *Replica) mending(seq record.Seq) {
	if r.master == nil {
		return
	}
	if r.master.mending = seq; seq == 0 {
		r.master.hole = 0 // if there is another one, the next stream finds it
	}
}

// unreadable closes the streams that need an unreadable record. If the image holds it, joining peers treat it
// as trimmed and get its data by a resync. Otherwise no other copy exists here: peers that need it wait, and
// the read is retried on their next link.
func (r *Replica) unreadable(ev Unreadable) {
	seq := ev.Seq
	if ev.Apply {
		r.unappliable(seq)
		return
	}
	why := health.Fact(health.WhyUnreadable, seq, r.cfg.Self)
	if r.role() != wire.RoleMaster {
		if p := r.peer(r.hard.Promised.Server); p != nil && r.hard.Promised != r.hard.Following {
			r.closeLink(p, why) // the stream came from lendTail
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

// unappliable handles a record that this server can never apply from its journal. A joined slave distrusts
// itself, since it lacks an acknowledged record, and is resynced from its master. Any other server may hold
// the only copy of the later records, so it fails instead. A peer with the record may be reachable at its
// next start.
func (r *Replica) unappliable(seq record.Seq) {
	if seq <= r.applied || seq > r.applyTo {
		return // the journal has been reset since
	}
	if r.role() == wire.RoleSlave && r.slave.joined {
		r.hole = seq
		r.distrust(health.Fact(health.WhyImageLacks, seq))
		return
	}
	r.failAt(seq)
}

// failAt fails this server because record seq cannot be applied.
func (r *Replica) failAt(seq record.Seq) {
	r.hole = seq
	r.out.Fail = &Failed{What: "journal", Err: errors.New(r.cfg.Say(health.Fact(health.WhyImageLacks, seq)))}
}
