package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: join.go. Does: detects that a joining slave needs a resync, on either end, and quarantines the
// records that the master lacks. Goes to: join.go (sendJoin, follow), then resync.go.

// lossOf returns the evidence that a peer has lost records or its data directory, and therefore cannot simply catch up.
// It returns the zero Reason if there is none.
func (r *Replica) lossOf(p *peer, g *wire.StatusMessage) health.Reason {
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
// acknowledgements (rule M10). A resync costs the slave its snapshots, so it waits while they are needed.
func (r *Replica) joinResync(p *peer, why health.Reason) {
	if r.writesWaitFor(p.id) {
		p.needsCopy = true
		r.setState(p, health.Down, why)
		r.autoExclude(p, why)
		return
	}
	if !r.master.serving {
		r.setState(p, health.Probe, health.Reason{Why: health.WhyResyncLater, Cause: &why})
		r.sendRosterEvenIfBlank(p) // the roster may need the peer's vote, and no Join delivers it yet
		return
	}
	if r.isSpared(p) {
		r.setState(p, health.Probe, health.Fact(health.WhySpared))
		r.sendRoster(p) // the roster may need the peer's vote, and a refused Join does not deliver it
		return
	}
	if p.refusedAt == 0 { // after a refusal keep showing its reason until the peer joins
		r.setState(p, health.Resync, why)
	}
	begin := r.applied
	r.joinAt(p, begin, func(base record.Pos, ok bool) {
		if !ok || base.Seq != r.clientMaps.Applied.AsOf {
			return // the image advanced during the lookup; the next tick retries
		}
		r.sendJoin(p, base, true)
	})
}

// matchUnreadable handles a failed lookup of the last record that we have in common with a joining peer: that record
// and the next are damaged here, and no peer has them. If our image lacks one of them too, the fault is ours, and the
// peer is not excluded. That would leave only this server, which can no longer apply records.
func (r *Replica) matchUnreadable(p *peer, at record.Seq) {
	if at+1 < r.first {
		r.joinResync(p, health.Fact(health.WhyNotKept, at))
		return
	}
	p.failedMatch = failedMatch{failedAt: r.now, at: at, end: p.statusMessage.Last}
	r.joinWithoutMatch(p)
}

// joinWithoutMatch resyncs a peer whose last common record cannot be read here. If our image does not hold the damaged
// record either, it only reports the damage, and the peer must wait.
func (r *Replica) joinWithoutMatch(p *peer) {
	if at := p.failedMatch.at; at >= r.applied {
		p.failedMatch.hole = at + 1
		r.setState(p, health.Probe, health.Fact(health.WhyDamagedHere, at+1))
		return
	}
	p.failedMatch.hole = 0
	r.joinResync(p, health.Fact(health.WhyUnreadable, p.failedMatch.at, r.cfg.Self))
}

// needsResync returns why records alone cannot bring this server to the master's state, or the zero Reason.
func (r *Replica) needsResync(j *wire.Join) health.Reason {
	switch held := r.maybeApplied(j.Epochs); {
	case j.Match.Seq < held:
		return health.Fact(health.WhyImageAhead, held, j.Match.Seq)
	case j.Match.Seq > r.last.Seq:
		return health.Fact(health.WhyEndsAt, r.last.Seq, j.Match.Seq)
	case r.lacksContent(j.State.UUID), r.hard.Resync != nil && r.hard.Resync.Base == 0:
		return health.Fact(health.WhyIsBlank)
	}
	return health.Quote(r.distrustReason)
}

// maybeApplied returns the number of the highest record that our image may hold, for comparison with a master whose
// epoch list is h. An elected master has every committed record, but a forced one may not. In that case the image must
// be assumed to hold everything that was in the journal at startup.
func (r *Replica) maybeApplied(h []wire.EpochStart) record.Seq {
	if m := r.hard.Resync; m != nil && m.Target == 0 {
		return r.applyTo // the image is already marked inconsistent
	}
	theirs := epochs.Lacked(r.hard.Epochs, h)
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

// followByResync joins an epoch through a resync. Records that the master lacks are quarantined before the
// journal is reset, since the operator may need them.
func (r *Replica) followByResync(p *peer, j *wire.Join) {
	at := max(epochs.Records(r.journal(), epochs.Journal{Epochs: j.Epochs, Last: j.Last}), r.first-1)
	if r.blank() || r.hard.Resync != nil || at >= r.last.Seq {
		r.follow(p, j, nil)
		return
	}
	r.quarantineTail(p, j, at, p.session, r.last)
}

// quarantineTail sets aside the records above number at, then follows the master by a resync. If the checksum of record
// at is unknown, because it and the next record are damaged, it tries lower numbers.
func (r *Replica) quarantineTail(p *peer, j *wire.Join, at record.Seq, session uint64, last record.Pos) {
	r.sumAt(at, false, func(pos record.Pos, ok bool) {
		switch {
		case r.joinOutdated(p, j, session, last):
		case !ok && at >= r.first:
			r.quarantineTail(p, j, at-1, session, last)
		case !ok:
			r.warn(NoteNotSetAside, "first", uint64(r.first), "last", uint64(last.Seq), "epoch", j.Epoch.String())
			r.follow(p, j, nil)
		default:
			r.warn(NoteOursSetAside, "first", uint64(at+1), "last", uint64(last.Seq), "epoch", j.Epoch.String())
			r.follow(p, j, &pos)
		}
	})
}
