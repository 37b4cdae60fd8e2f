package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Stored here, and the slaves' acknowledgements. Does: commits the records that every awaited
// server has fsynced, and answers their clients. Goes to: Complete and Apply, then Applied and ImageSynced.
//
// A server is awaited if writes wait for it: it is in sync, or its entry or exit is under way (rule M6).

// onAck counts a slave's acknowledgement if its epoch, incarnation, record number and checksum all match (rule M5).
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
	p.freeBytes, p.imageSpace, p.resyncing = a.Free, a.Image, a.Resyncing
	p.applied = max(p.applied, a.Applied)
	if a.Durable.Seq > p.durable {
		if inSync(r.state(), p.id) {
			r.master.pace.Acknowledged(p.id, p.durable, a.Durable.Seq, time.Duration(r.now))
		}
		p.catchUp.Takes(r.backlogOf(a.Durable.Seq), r.keptBytes.Above(p.durable)-r.keptBytes.Above(a.Durable.Seq))
		p.durable = a.Durable.Seq
		p.progressAt = r.now
		p.stalledSince = 0
		r.remember(p, a.Durable)
	}
	r.updatePeerState(p)
}

// commitMore advances the commit number to the last record that is durable on every server that writes wait for.
// Nothing commits before a roster is in force and the epoch record is covered.
func (r *Replica) commitMore() {
	if !r.master.inForce {
		return
	}
	to := r.master.lead.Durable(r.durableAt)
	for _, p := range r.peers {
		if p.rejoining() {
			to = min(to, r.durableAt(p.server()))
		}
	}
	if to < r.master.start || to <= r.commit {
		return
	}
	r.commit = to
	r.complete()
}

// durableAt returns the number of the last record that server s has fsynced, as acknowledged in this epoch.
func (r *Replica) durableAt(s roster.Server) record.Seq {
	if s.ID == r.cfg.Self {
		return r.durable
	}
	if p := r.peer(s.ID); p != nil && p.ackEpoch == r.epoch() {
		return p.durable
	}
	return 0
}

// complete answers the operations that are finished. A serving master answers its clients as soon as their records are
// committed, which is safe because reads wait for the image. A slave finds its forwarded changes in the log (rule M8),
// and answers once they are applied. Attach records and commands always wait until they are applied.
func (r *Replica) complete() {
	early := r.role() == wire.RoleMaster && r.master.serving
	var later []*Op
	n := 0
	for ; n < len(r.numbered) && r.numbered[n].seq <= r.commit; n++ {
		op := r.numbered[n]
		if op.seq > r.applied {
			if !early || r.lagging(op.seq) {
				break
			}
			if op.Conn == 0 {
				later = append(later, op)
				continue
			}
		}
		delete(r.underWay, keyOf(op.Rec))
		switch {
		case op.Conn != 0:
			r.out.Complete = append(r.out.Complete, Completion{Op: op})
		case op.att != nil && op.att.gen != 0:
			r.writesAnnounced(op.att)
		case op.att != nil:
			r.attached(op.att, op.seq)
		default:
			r.result(Result{ID: op.result})
		}
	}
	r.numbered = slices.Replace(r.numbered, 0, n, later...)
}

// lagging reports whether the image is so far behind that the write with number seq must be applied before its client
// gets an answer.
func (r *Replica) lagging(seq record.Seq) bool {
	return seq > r.applied+applyLagRecords || r.plainBytes.Above(r.applied)-r.plainBytes.Above(seq) > applyLagBytes
}

// sendCommit sends the commit number in an empty Append if no record carries it soon enough.
func (r *Replica) sendCommit() {
	due := r.linger.stopping || r.master.commitDue != 0 && r.now >= r.master.commitDue
	var next Time // the earliest time at which a delayed commit number must be sent
	for _, p := range r.peers {
		if !p.joined || p.commitSent >= r.commit || p.batchDue != 0 {
			continue
		}
		if !due && !p.hasClients {
			at := r.now.Add(r.commitDelay(p))
			next = min(cmp.Or(next, at), at)
			continue
		}
		p.commitSent = r.commit
		r.send(p, &wire.Append{Epoch: r.epoch(), Commit: r.commit, Floor: r.Floor()})
	}
	if next == 0 {
		r.master.commitDue = 0
		return
	}
	r.master.commitDue = min(cmp.Or(r.master.commitDue, next), next)
	r.wake(r.master.commitDue)
}

// advanceApply releases records to the image once they are committed and durable here, so the image never
// holds a record that can be cut. Nothing is applied while a resync copies extents.
func (r *Replica) advanceApply() {
	to := min(r.commit, r.durable)
	if r.hard.Resync != nil && r.hard.Resync.Target == 0 {
		return
	}
	if r.stable.Following != r.hard.Following {
		return // wait until the new epoch is durable, or after a crash we would not know which epoch changed the image
	}
	if to > r.applyTo && !r.lingers(to) {
		r.applyTo = to
		r.out.Apply = to
	}
}

// onApplied notes that the image holds the records through ev.Seq, and releases the operations, reads and resync that
// waited for them.
func (r *Replica) onApplied(ev Applied) {
	r.addMissed(ev.Missed)
	seq := ev.Seq
	if seq <= r.applied {
		return
	}
	r.applied = seq
	r.trimPlain()
	r.clientMaps.Apply(seq, r.hard.State.Shared)
	r.complete()
	r.finishRedo()
	r.readsApplied()
	r.resyncApplied()
}

// onAppliedEarly answers the command with number seq, if it is this server's.
func (r *Replica) onAppliedEarly(seq record.Seq) {
	if i := slices.IndexFunc(r.numbered, func(op *Op) bool { return op.command && op.seq == seq }); i >= 0 && seq <= r.commit {
		op := r.numbered[i]
		r.numbered = slices.Delete(r.numbered, i, i+1)
		delete(r.underWay, keyOf(op.Rec))
		r.result(Result{ID: op.result})
	}
}

// addMissed adds to the client map the control records that were unreadable at startup. Without such a mark the client
// map would admit stale writes, and without a resize a resync would compare too little. The delay is safe, because this
// server neither serves nor resyncs a peer until the records are applied.
func (r *Replica) addMissed(recs []*record.Record) {
	for _, rec := range recs {
		if c, ok := writers.ChangeOf(rec); ok && rec.Seq > r.applied {
			r.clientMaps.Find(c, r.hard.State.Shared)
		}
	}
}

// imageSynced moves the checkpoint to record seq after the image was fsynced. It stores the checkpoint and the client
// map in one batch.
func (r *Replica) imageSynced(seq record.Seq, image []saved.Sample) {
	if r.imageMismatch {
		return // this is the wrong image, so keep the saved samples of the right one
	}
	ends := r.resync.ending && seq >= r.hard.Resync.Target
	same := seq == r.hard.Checkpoint && (r.hard.Resync != nil || slices.Equal(image, r.hard.Image))
	if seq > r.applied || seq < r.hard.Checkpoint || same && !ends {
		return
	}
	r.hard.Checkpoint = seq
	r.hard.Image = image
	ended := r.endResync()
	t := r.clientMaps.Applied.Clone()
	r.store(saved.Store{ClientMap: &t, Hard: r.hard.Clone(), Memory: r.memory.ToStore()}, ended)
}
