package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the master's Append frames and heartbeats. Does: appends records in strict sequence, requests
// missing ones, acknowledges the fsynced ones and grants leases. Goes to: store.go; commit.go on the master.

// onAppend handles a frame of records and a commit number from the master. On a candidate, the frame may carry the
// records that awaitsTail requested.
func (r *Replica) onAppend(p *peer, a *wire.Append) {
	if r.adopt(p, a) {
		return
	}
	if r.hard.Following != a.Epoch || !r.acceptsEpoch(a.Epoch) || r.role() != wire.RoleSlave || r.slave.master != p.id {
		if r.now.Sub(p.lastRefusal) >= r.cfg.PeerTimeout/4 || p.lastRefusal == 0 {
			p.lastRefusal = r.now
			r.send(p, r.statusMessage()) // tells a master of an older epoch that it is fenced
		}
		return
	}
	if !r.slave.joined {
		return
	}
	for _, rec := range a.Records {
		if !r.receiveRecord(p, rec) {
			return
		}
	}
	r.askMissing(p)
	r.slave.floor = max(r.slave.floor, a.Floor)
	r.learnCommit(a.Commit)
	r.settleForwards()
}

// receiveRecord handles one record from the master: it appends the next record, ignores a duplicate, and buffers a
// record that comes early. It returns false if it closed the link.
func (r *Replica) receiveRecord(p *peer, rec *record.Record) bool {
	switch {
	case rec.Seq <= r.last.Seq:
		r.count("records_duplicate", 1)
		if sum, ok := r.sums.At(rec.Seq); ok && sum != rec.Sum {
			r.warn(NoteOtherRecord, "peer", p.id.String(), "seq", uint64(rec.Seq))
			r.closeLink(p, health.Fact(health.WhyOtherSum, rec.Seq, health.Sum(rec.Sum), health.Sum(sum)))
			return false
		}
		return true
	case r.dropsForSpace(rec):
		return true
	case rec.Seq > r.last.Seq+1:
		r.count("records_early", 1)
		r.slave.window.Keep(rec)
		return true
	}
	if !r.appendNext(p, rec) {
		return false
	}
	for {
		next := r.slave.window.Take(r.last.Seq + 1)
		if next == nil {
			return true
		}
		if !r.appendNext(p, next) {
			return false
		}
	}
}

// appendNext appends the next record if it continues our journal.
func (r *Replica) appendNext(p *peer, rec *record.Record) bool {
	if why := r.recordMismatch(rec); why.Why != "" {
		r.warn(NoteStrayRecord, "peer", p.id.String(), "seq", uint64(rec.Seq), "epoch", rec.Epoch.String(), "reason", []health.Reason{why})
		r.slave.window.Clear()
		r.closeLink(p, why)
		return false
	}
	r.push(rec)
	r.learnKeptOut(rec)
	return true
}

// recordMismatch returns why the next record does not continue our journal, or the zero Reason.
func (r *Replica) recordMismatch(rec *record.Record) health.Reason {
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

// askMissing asks the master for the records between the end of our journal and the lowest record that came early. It
// repeats the request after requestAgain, unless the master has queued those records.
func (r *Replica) askMissing(p *peer) {
	first, ok := r.slave.window.First()
	if !ok {
		r.slave.requested = 0
		return
	}
	if r.expectsNext(p) {
		return
	}
	if r.slave.requested >= first-1 && r.now < r.slave.requestAgainAt {
		r.wake(r.slave.requestAgainAt)
		return
	}
	r.slave.requested = first - 1
	r.slave.requestAgainAt = r.now.Add(requestAgain)
	r.count("requests_sent", 1)
	r.send(p, &wire.Request{Epoch: r.hard.Following, From: r.last.Seq + 1, To: first - 1})
	r.wake(r.slave.requestAgainAt)
}

// learnCommit adopts the master's commit number. It ignores a commit number below the record that began the epoch,
// because a new master does not yet know how far the log is committed.
func (r *Replica) learnCommit(c record.Seq) {
	if !r.slave.joined || c < r.slave.epochStart {
		return
	}
	if c > r.commit {
		r.commit = c
		r.rememberMaster()
	}
	if r.redo.to == 0 {
		r.redo.to = r.commit
	}
	r.finishRedo()
	if r.stopID != 0 {
		// A master that handed over may stop now: its successor's epoch record is durable on the whole
		// in-sync set, which still includes this server.
		id := r.stopID
		r.stopID = 0
		r.depart(id)
	}
}

// ackDurable acknowledges newly durable records to the master.
func (r *Replica) ackDurable() {
	if a := r.ack(); a != nil && a.Durable.Seq > r.slave.acked {
		r.slave.acked = a.Durable.Seq
		r.send(r.peer(r.slave.master), a)
	}
}

// ack builds an acknowledgement, or returns nil if this server follows no master.
func (r *Replica) ack() *wire.Ack {
	durable := r.durable // fsynced here
	sum, ok := r.sums.At(durable)
	if !ok || !r.slave.joined {
		return nil
	}
	return &wire.Ack{
		Epoch: r.hard.Following, Incarnation: r.me().Incarnation,
		Durable: record.Pos{Seq: durable, Sum: sum}, Applied: r.applied,
		Free: r.freeBytes, Image: r.imageSpace, Resyncing: r.resyncing(),
	}
}

// onHeartbeat replies to the master. The reply grants a lease, during which this server will not be promoted
// (rule M9).
func (r *Replica) onHeartbeat(p *peer, h *wire.Heartbeat) {
	r.rememberCommit(h)
	if r.acceptsEpoch(h.Epoch) {
		r.takeover.lastBeat = r.now
	}
	a := r.ack()
	if r.role() != wire.RoleSlave || r.slave.master != p.id || h.Epoch != r.hard.Following || !r.acceptsEpoch(h.Epoch) || a == nil {
		switch {
		case h.Epoch.IsZero():
		case r.hard.Following != h.Epoch && r.hard.Promised != h.Epoch, h.Epoch.Less(r.hard.Promised), r.distrustReason != "":
			r.send(p, r.statusMessage()) // tells even a master without writes in flight that it is fenced
		default: // not joined yet: without a reply the master would consider this server dead and never join it
			r.send(p, &wire.HeartbeatAck{Ack: wire.Ack{Epoch: h.Epoch, Incarnation: r.me().Incarnation}, SentAt: h.SentAt})
		}
		return
	}
	if h.Commit > h.Last {
		r.closeLink(p, health.Fact(health.WhyCommitAbove, h.Commit, h.Last))
		return
	}
	r.slave.beat = h
	r.takeover.hasLed(r.now)
	r.lease.until = max(r.lease.until, r.now.Add(r.lease.granting))
	r.slave.acked = max(r.slave.acked, r.durable)
	r.send(p, &wire.HeartbeatAck{Ack: *a, SentAt: h.SentAt, OK: true, Lease: int64(r.lease.granting)})
	r.slave.floor = max(r.slave.floor, h.Floor)
	r.learnCommit(h.Commit)
	r.askLostEnd(p, h.Last)
}

// askLostEnd asks the master for the records through last, if none has arrived between two heartbeats, and the master has not
// queued them. Heartbeats that arrive together count as one.
func (r *Replica) askLostEnd(p *peer, last record.Seq) {
	s := &r.slave
	switch {
	case last <= r.last.Seq, r.expectsNext(p):
		s.stalledSince = 0
	case s.stalledSince == 0 || s.stalledAt != r.last.Seq:
		s.stalledSince = r.now
		s.stalledAt = r.last.Seq
	case r.now.Sub(s.stalledSince) >= r.cfg.PeerTimeout/4 && s.window.Empty() && !s.full:
		s.stalledSince = r.now
		r.count("requests_sent", 1)
		r.send(p, &wire.Request{Epoch: r.hard.Following, From: r.last.Seq + 1, To: last})
	}
}
