package replica

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/pace"
	"github.com/blockrepl/blockrepl/blockrepl/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// master is what only a master has.
type master struct {
	// start is the number of the epoch record. Nothing is served before it is
	// committed and applied (rule 3), and no commit counts that does not cover it.
	start   record.Seq
	serving bool
	since   Time // it began: who was not heard before was not silent before

	lead    *roster.Leader
	state   wire.State        // whose roster is in force, or the epoch's first while none is
	inForce bool              // one is
	changed Time              // when the newest was proposed
	waits   []record.ServerID // in sync by a roster that may be in force: every commit needs them
	asked   []asked           // commands that wait for a roster

	leaving *handover
	// heir was asked to take over because this server stops. It may do so at any time from then on,
	// so this one does not lead alone any more, whoever is silent.
	heir   record.ServerID
	beat   Time // of the last round of heartbeats
	tellAt Time // a commit number waits to be told; 0: none
	again  Time // take a new epoch then, because this one is fenced; 0: no
	// leaseFrom: answers to heartbeats sent before it give no lease (a handover that
	// was offered and not used: the other may have begun to serve).
	leaseFrom Time
	// unreadable is the highest number of which the journal could not give the record,
	// though the image holds it: to who joins, none through it is kept.
	unreadable record.Seq
	// hole is the newest such number that the image does not hold, either: nothing from it
	// on can reach who lacks it.
	hole record.Seq
	// mending is a damaged one that the others are asked for; 0: none.
	mending record.Seq
	fills   fills
	recent  tail.Recent
	pace    pace.Meter
	turns   pace.Turns

	full    Time // since when this server has had no room; 0: it has
	offered Time // when another one was asked to take over for that
	pressed bool // records are to go at once, not in strides
	starved int  // changes that wait and were looked at when room was wanting
}

// handover is a master that steps down for To.
type handover struct {
	to    record.ServerID
	ready bool
	until Time // go on as master then
}

// beginEpoch makes this server the master by the epoch's first roster: the journal's whole tail
// stays, an epoch record goes behind it, and roster, history and record are one batch. line says
// what people decided.
func (r *Replica) beginEpoch(st wire.State, line wire.EpochStart) {
	e := st.Epoch
	var s saved.Store
	if line.Loss && r.forgot != "" {
		s = r.takeWhole()
	}
	rec := record.NewState(record.KindEpoch, st.Told(st.Size, r.hard.KeptOut))
	rec.Volume, rec.Origin = st.UUID, r.cfg.Self
	rec.Seal(e, r.last, r.wall)
	first := rec.Pos()
	r.hard.Vow = record.Epoch{}
	r.promise(e)
	r.hard.State, r.hard.Following = st, e
	r.hard.Match = min(r.hard.Match, first.Seq) // what is lost above was accepted to be
	line.Epoch, line.First = e, first
	r.hard.History = append(epochs.Reached(r.hard.History, r.last.Seq), line)
	r.candidate, r.letGo = nil, nil
	r.master = &master{start: first.Seq, since: r.now, recent: tail.Recent{Since: first.Seq}, lead: roster.Lead(r.me(), st.Roster), state: st, changed: r.now}
	// After an accepted loss a number that was committed may be above our end: the
	// records that get those numbers now are not.
	r.commit = min(r.commit, first.Seq-1)
	r.setPeers(st.Members)
	for _, p := range r.peers {
		p.vowed, p.stale = false, p.greeting != nil && p.promise == nil
		p.ackEpoch, p.durable = record.Epoch{}, 0
		p.moved, p.stalled = r.now, 0
		if contains(r.hard.KeptOut, p.id) && !p.back.KeptOut {
			p.back.Hold(time.Duration(r.now), r.cfg.PeerTimeout)
		}
	}
	r.flush()
	r.push(rec)
	s.Records, s.Hard = r.batch, r.hard.Clone()
	r.batch = nil
	m := r.master
	r.storeSeq(s, first.Seq, func() {
		if r.master != m {
			return
		}
		m.lead.Accepted(r.me(), st.Number)
		r.settle()
		for _, p := range r.peers {
			r.join(p)
		}
	})
	r.settle()
	r.note(NoteBegins, "epoch", e.String(), "seq", uint64(first.Seq), "in_sync", roster.Names(roster.IDs(st.InSync)))
	r.unresolved()
}

// advanceMaster draws the master's conclusions after any event.
func (r *Replica) advanceMaster() {
	r.commitMore()
	r.readmit()
	if !r.master.serving && r.commit >= r.master.start && r.applied >= r.master.start {
		r.master.serving = true
		r.redo.pending = false
		r.note(NoteServing, "epoch", r.epoch().String(), "seq", uint64(r.master.start))
		r.routeHeld()
	}
	r.numberInTurn()
	r.stream()
	r.master.pace.Numbered(r.last.Seq, r.commit, time.Duration(r.now))
	r.tellCommit()
	r.handOver()
	r.serveAsks()
}

// stream lets every joined slave have what was numbered.
func (r *Replica) stream() {
	for _, p := range r.peers {
		if p.joined && p.streamed < r.last.Seq && !r.idle(p) && !r.gathers(p) {
			if p.durable >= p.streamed {
				p.moved = r.now
			}
			p.streamed = r.last.Seq
			p.told = r.commit
			r.out.Streams = append(r.out.Streams, Stream{To: p.id, Session: p.session, Epoch: r.epoch(), End: r.last.Seq})
		}
	}
}

// gathers reports whether records for an asynchronous copy wait for more. Nobody waits for that copy,
// and a frame, an fsync and an answer for each write would cost those who write.
func (r *Replica) gathers(p *peer) bool {
	if p.role != roster.Async || p.wants {
		p.gather = 0
		return false
	}
	if p.gather == 0 {
		p.gather = r.now.Add(gatherFor)
	}
	if r.now >= p.gather || r.kept.Above(p.streamed) >= gatherBytes {
		p.gather = 0
		return false
	}
	r.wake(p.gather)
	return true
}

// tellCommit sends the commit number by itself where no record carries it soon.
func (r *Replica) tellCommit() {
	due := r.master.tellAt != 0 && r.now >= r.master.tellAt
	behind := false
	for _, p := range r.peers {
		if !p.joined || p.told >= r.commit || p.gather != 0 {
			continue
		}
		if !due && !p.wants {
			behind = true
			continue
		}
		p.told = r.commit
		r.send(p, &wire.Append{Epoch: r.epoch(), Commit: r.commit, Floor: r.Floor()})
	}
	switch {
	case !behind:
		r.master.tellAt = 0
	case r.master.tellAt == 0 || due:
		r.master.tellAt = r.now.Add(commitDelay)
	}
	if r.master.tellAt != 0 {
		r.wake(r.master.tellAt)
	}
}

// tickMaster looks at the clock: heartbeats, silent peers, a fenced epoch.
func (r *Replica) tickMaster() {
	r.shortenHistory()
	r.lookForFull()
	r.lookForSlow()
	r.lookForOutrun()
	r.master.starved = 0
	every := r.beatEvery()
	if r.now.Sub(r.master.beat) >= every {
		r.heartbeat()
	}
	if every < r.cfg.PeerTimeout/4 { // sooner than the usual tick
		r.wake(r.master.beat.Add(every))
	}
	for _, p := range r.peers {
		silent := r.silent(p)
		if p.session != 0 && silent && p.state != health.Down {
			r.setState(p, health.Down, health.Fact(health.WhyNoAnswer, r.cfg.PeerTimeout))
			if inSync(r.state(), p.id) { // its link is there still, so that nothing else tells
				r.warn(NoteSilent, "peer", p.id.String(), "for", r.cfg.PeerTimeout.String())
			}
		}
		if p.role == roster.Witness && !silent && !p.split && p.session != 0 && p.greeting != nil {
			r.setState(p, health.Live, health.Reason{})
		}
		if silent || p.back.Stops {
			r.missing(p, silent)
		}
		// One that refused to join is asked again, but not with every tick: a new
		// greeting says sooner when there is something new.
		waits := p.refused != 0 && r.now.Sub(p.refused) < r.cfg.PeerTimeout/4
		if p.session != 0 && p.greeting != nil && !p.joined && !p.joining && !silent && !waits {
			r.join(p)
		}
	}
	if r.master.again != 0 && r.now >= r.master.again {
		r.master.again = 0
		if r.historyFull() {
			r.stepDown(health.Fact(health.WhyHistoryEnds))
			return
		}
		r.note(NoteAgain, "epoch", r.epoch().String())
		r.restart()
		return
	}
	if h := r.master.leaving; h != nil && r.now >= h.until {
		r.warn(NoteNotTakenOver, "to", h.to.String())
		r.stay()
		r.routeHeld()
	}
	r.takeover.hasLed(r.now)
	r.makeRoom()
	r.leaveOutHung()
	if r.master != nil {
		r.bury()
		r.tellAgain()
		r.tidyVotes()
		r.insist()
	}
}

func (r *Replica) heartbeat() {
	r.master.beat = r.now
	for _, p := range r.peers {
		h := &wire.Heartbeat{Epoch: r.epoch(), SentAt: int64(r.now), Last: r.last.Seq, Floor: r.Floor()}
		// Else it may not know of the set that this was committed with, and blame who is out of it.
		if p.joined || p.role == roster.Witness && r.master.serving && !r.master.lead.Lacks(p.server()) {
			h.Commit = r.commit
		}
		r.send(p, h)
	}
}

// stay ends a handover that was not used.
func (r *Replica) stay() {
	r.master.leaving, r.master.leaseFrom = nil, r.now
	for _, p := range r.peers {
		p.lease = 0
	}
}

// silent reports whether the peer has said nothing for peer_timeout of this mastership.
// Before that began nobody asked it anything: a candidate may have waited long for another.
func (r *Replica) silent(p *peer) bool {
	return r.now.Sub(max(p.lastHeard, r.master.since)) > r.cfg.PeerTimeout
}

// greetedMaster hears a greeting as master: perhaps this mastership is over.
func (r *Replica) greetedMaster(p *peer, g *wire.Greeting) {
	if newer(&g.State, &r.hard.State) && r.hard.State.Epoch.Less(g.State.Epoch) {
		if g.State.Master() == p.id && g.Last.Seq < r.last.Seq && !roster.Follows(r.me(), &r.hard.State.Roster, &g.State.Roster, false) {
			// People have just let it lead alone, and nothing of that is on its disk yet: the next greeting
			// tells whether this server has what it lacks.
			if p.askedAt == 0 || r.now.Sub(p.askedAt) >= r.cfg.PeerTimeout/8 {
				p.askedAt = r.now
				r.send(p, &wire.Query{})
			}
			return
		}
		r.stepDown(health.Fact(health.WhyKnowsEpoch, p.id, g.State.Epoch))
		return
	}
	if r.epoch().Less(g.Promised) {
		r.fenced(p, g.Promised)
		return
	}
	if r.ledBefore(g) {
		r.warn(NoteEpochTwice, "epoch", r.epoch().String(), "peer", p.id.String())
		r.leadAlone(false)
		return
	}
	if g.Forgot && p.joined { // it learned that after it had joined
		p.joined, p.lease = false, 0
	}
	// While a Join is under way its answer is waited for: a second one would draw a
	// line below forwards of the first that are not numbered yet.
	r.join(p)
}

// ledBefore reports whether this server has led by its epoch before, as a peer knows: its data was put back
// to an older copy since, and people let it lead alone before anyone could tell. Rosters of the two
// would be taken for each other.
func (r *Replica) ledBefore(g *wire.Greeting) bool {
	own := r.hard.History[len(r.hard.History)-1]
	return own.Forced && slices.ContainsFunc(g.History, func(l wire.EpochStart) bool {
		return l.Epoch == own.Epoch && l.First.Sum != 0 && l.First != own.First
	})
}

// fenced: a peer has promised a higher epoch, so this one cannot go on with it.
// If nobody uses that promise within peer_timeout, a new epoch is taken.
func (r *Replica) fenced(p *peer, by record.Epoch) {
	p.joined = false
	r.setState(p, health.Probe, health.Fact(health.WhyHasPromised, by))
	if r.master.again == 0 {
		r.master.again = r.now.Add(r.cfg.PeerTimeout)
	}
}

// stepDown ends a mastership or a candidacy. Operations without a number wait
// for the next master; numbered ones are found in its log or asked for again.
func (r *Replica) stepDown(why health.Reason) {
	if r.role() == wire.RoleMaster || r.role() == wire.RoleCandidate {
		r.note(NoteStepsDown, "epoch", r.hard.Promised.String(), "reason", []health.Reason{why})
	}
	if r.promoting() {
		r.refuse(r.candidate.command, why)
	}
	r.standAside(why)
}

// takeWhole takes what is left here for the whole volume, by the operator's word,
// although this server's past is not believed. Its image may hold records that the
// journal has lost, or none of what it should: no state is common with anyone else's
// any more, so whoever joins has its whole image compared. Where the image holds numbers
// above the journal's end, the journal begins anew behind them: records that got those
// numbers would count as applied and never reach the image.
func (r *Replica) takeWhole() saved.Store {
	r.believe()
	r.hard.History, r.hard.Image = epochs.Unlike(r.hard.History), nil
	at := record.Pos{Seq: max(r.hard.Checkpoint, r.tables.Applied.AsOf)}
	if at.Seq <= r.last.Seq {
		return saved.Store{}
	}
	t := r.tables.Applied.Clone()
	t.AsOf = at.Seq
	r.beginBehind(at, t)
	return saved.Store{Reset: &at, Table: &t}
}

func (r *Replica) result(res Result) {
	if res.ID != 0 {
		r.out.Results = append(r.out.Results, res)
	}
}

func contains(list []record.ServerID, id record.ServerID) bool { return slices.Contains(list, id) }
