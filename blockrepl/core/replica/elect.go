package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: promises. Does: begins the epoch once a majority has promised and no in-sync server is still
// worth waiting for, and starts serving once the epoch record is applied. Goes to: join.go, for each slave.

// tryElect begins the epoch if enough promises have arrived (rule M4).
func (r *Replica) tryElect() {
	c := r.candidate
	if !c.ownPromised || c.late(r.now) {
		return
	}
	if c.why == creating {
		if st, ok := r.firstState(); ok {
			if c.alone {
				r.trust() // the image's content now defines the volume
			}
			r.beginEpoch(st, wire.EpochStart{})
			r.promoted(c)
		}
		return
	}
	first, err := c.vote.Begin(r.now < c.leaseUntil)
	leased := errors.Is(err, roster.ErrLeased)
	if leased {
		r.wake(c.leaseUntil)
	}
	if leased || r.mustWait() {
		if c.why == promoting && r.now >= c.deadline {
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
		if c.why == promoting && r.now >= c.deadline {
			r.giveUp()
		}
		return
	}
	first.InSync = slices.DeleteFunc(first.InSync, func(s roster.Server) bool { return s.ID != r.cfg.Self && !r.promiseCounts(s.ID) })
	if r.awaitsTail(first.InSync) {
		return
	}
	st := r.hard.State
	first.Settings = first.Settings.Apply(c.settings)
	st.Roster = first
	r.beginEpoch(st, wire.EpochStart{})
	r.promoted(c)
}

// mustWait reports whether the candidate must keep waiting even if it has a majority.
func (r *Replica) mustWait() bool {
	c := r.candidate
	if r.now < c.awaitStatusUntil && !r.allSentStatus() {
		r.wake(c.awaitStatusUntil)
		return true
	}
	if c.handover && r.promiseOf(r.hard.State.Master()) == nil {
		return true
	}
	for _, id := range r.unpromised() {
		// A restarted master excludes servers automatically only under the majority policy.
		if c.why == restarting && c.vote.Newest().OnDegraded != roster.Majority {
			return true
		}
		if c.why == promoting && !c.oldMasterDead && c.vote.Newest().OnDegraded == roster.Continue && id == c.vote.Newest().Master() && r.promiseOf(id) == nil {
			// The old master answered the poll and may lead alone by now, so wait for its promise, unless the operator
			// asserts that it is dead.
			return true
		}
		p := r.peer(id)
		answers := p != nil && p.session != 0 && p.statusMessage != nil && p.state != health.Down && id != r.takeover.hungMaster && !p.hung
		if r.promiseOf(id) == nil && (answers || c.why == restarting) && r.now < c.promiseUntil {
			r.wake(c.promiseUntil)
			return true
		}
	}
	return false
}

// unpromised returns the in-sync servers of the newest roster that have made no valid promise, except those
// the operator gave up on.
func (r *Replica) unpromised() (list []record.ServerID) {
	for _, m := range r.candidate.vote.Newest().InSync {
		if m.ID != r.cfg.Self && !r.promiseCounts(m.ID) && !contains(r.givenUp, m.ID) {
			list = append(list, m.ID)
		}
	}
	return list
}

// promiseCounts reports whether a server has promised and still holds the journal that made it in sync.
func (r *Replica) promiseCounts(id record.ServerID) bool {
	p := r.peer(id)
	g := r.promiseOf(id)
	if g == nil || contains(r.candidate.tailFailed, id) {
		return false
	}
	newest := r.candidate.newest(r)
	m, ok := newest.Synced(id)
	return ok && m.Incarnation == g.Incarnation && !g.Resyncing && r.amnesia(p, g).Why == ""
}

// beginEpoch makes this server the master under the epoch's first roster. It keeps the whole journal, appends an epoch
// record, and stores roster, epoch list and record in one batch. line becomes the new entry of the epoch list, and says
// whether the epoch was forced.
func (r *Replica) beginEpoch(st wire.State, line wire.EpochStart) {
	e := st.Epoch
	var s saved.Store
	summary := st.Summary(st.Size, r.hard.KeptOut)
	if line.Loss && r.distrustReason != "" {
		s = r.acceptOwnData()
		summary = roster.WithAcceptedImage(summary)
	}
	rec := record.NewState(record.KindEpoch, summary)
	rec.Volume = st.UUID
	rec.Origin = r.cfg.Self
	rec.Seal(e, r.last, r.wall)
	first := rec.Pos()
	r.hard.Vow = record.Epoch{}
	r.promise(e)
	r.hard.State = st
	r.hard.Following = e
	r.hard.Match = min(r.hard.Match, first.Seq) // any loss of records above this number has been accepted
	line.Epoch = e
	line.First = first
	r.hard.Epochs = append(epochs.Reached(r.hard.Epochs, r.last.Seq), line)
	r.candidate = nil
	r.givenUp = nil
	r.master = &master{start: first.Seq, since: r.now, recent: tail.Recent{Since: first.Seq}, lead: roster.Lead(r.me(), st.Roster), state: st, proposedAt: r.now}
	// After an accepted loss the old commit number may exceed our journal. New records that reuse those
	// numbers are not committed.
	r.commit = min(r.commit, first.Seq-1)
	r.setPeers(st.Members)
	for _, p := range r.peers {
		p.vowed = false
		p.staleStatusMessage = p.statusMessage != nil && p.promise == nil
		p.ackEpoch, p.durable = record.Epoch{}, 0
		p.progressAt = r.now
		p.stalledSince = 0
		if contains(r.hard.KeptOut, p.id) && !p.probation.KeptOut {
			p.probation.KeepOut(time.Duration(r.now), r.cfg.PeerTimeout)
		}
	}
	r.flush()
	r.push(rec)
	s.Records = r.batch
	s.Hard = r.hard.Clone()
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
	r.recheckSplit()
}

// beginServing starts to serve clients once the epoch record is committed and applied (rule M3), which requires
// that the in-sync slaves have joined. advanceMaster calls it after every event.
func (r *Replica) beginServing() {
	if !r.master.serving && r.commit >= r.master.start && r.applied >= r.master.start {
		r.master.serving = true
		r.redo.pending = false
		r.note(NoteServing, "epoch", r.epoch().String(), "seq", uint64(r.master.start))
		r.detachRollback()
		r.numberBars()
		r.routePending()
	}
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

// leadAlone forces this server to lead without promises, and notes that in the roster as a fork (rule R8). With loss,
// the operator also abandons any records this server lacks and all known sides of a split brain. The commands are
// answered when the epoch begins.
func (r *Replica) leadAlone(loss bool, commands ...uint64) {
	st, newest, e := r.hard.State, r.newest(), r.nextEpoch()
	if newer(newest, &st) && roster.Follows(r.me(), &st.Roster, &newest.Roster, false) {
		st = *newest
	}
	st.Roster = roster.Force(e, r.me(), st.Roster, r.newID())
	if loss {
		st.Overruled = r.maxEpoch
		if r.maxEpoch.Less(r.hard.State.Epoch) {
			st.Overruled = r.hard.State.Epoch
		}
	}
	if r.master != nil { // the forced roster also completes the pending commands
		for _, a := range r.master.commands {
			commands = append(commands, a.command)
		}
		r.master.commands = nil
	}
	r.resetRole(health.Fact(health.WhyNewEpoch))
	r.beginEpoch(st, wire.EpochStart{Forced: true, Loss: loss})
	for _, id := range commands {
		r.master.commands = append(r.master.commands, rosterCommand{command: id, number: st.Number, details: barred(st.OutOfSync()...)})
	}
}

// acceptOwnData declares this distrusted server's remaining data to be the volume, on the operator's command. The
// image may be ahead of or behind the journal and matches no peer's state, so every peer joins by a full
// resync. If the image is ahead, the journal restarts after it. Otherwise new records with those numbers
// would count as applied and never reach the image.
func (r *Replica) acceptOwnData() saved.Store {
	r.trust()
	r.hard.Epochs = epochs.Unlike(r.hard.Epochs, r.newID())
	r.hard.Image = nil
	at := record.Pos{Seq: max(r.hard.Checkpoint, r.clientMaps.Applied.AsOf)}
	if at.Seq <= r.last.Seq {
		return saved.Store{Accepts: true}
	}
	t := r.clientMaps.Applied.Clone()
	t.AsOf = at.Seq
	r.beginAfter(at, t)
	return saved.Store{Reset: &at, ClientMap: &t, Accepts: true}
}
