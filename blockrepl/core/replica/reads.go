package replica

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A read sees every write that completed anywhere before it began. The master reads at once while it holds a
// lease from every awaited slave. A slave asks the master for its commit number, in one round for all queued
// reads, and serves them once it has applied that number.

// lease is a slave's commitment to its master not to be promoted.
type lease struct {
	until Time // when the lease expires; the operator overrides it by asserting that the master is dead
	// granting is the length of new leases. It is 0 until a Hard.Lease at least as long is durable.
	// Invariant: granting <= stable.Lease.
	granting time.Duration
}

// noteLease updates Hard.Lease, which is how long a restart must assume that a granted lease still lasts. If
// peer_timeout was lowered since the last run, the old value stays until the leases of that run have expired.
func (r *Replica) noteLease() {
	if r.hard.Lease < r.cfg.PeerTimeout || r.now >= r.startedAt.Add(r.hard.Lease) {
		r.hard.Lease = r.cfg.PeerTimeout
	}
}

// read queues a read that missed the shell's fast path. A slave then applies writes without delay for a while, because
// more reads are likely. A master does not, because its next reads will probably take the fast path past the unapplied
// writes. It applies them only for this read. So does a slave for the single read of a command (Confirm).
func (r *Replica) read(id uint64) {
	if r.role() != wire.RoleMaster && id&confirmRead == 0 {
		r.hurry()
	}
	r.reads.Add(id)
	r.advanceReads()
}

// advanceReads makes progress on the queued reads. A slave asks the master for its commit number, once for all of them. A
// master whose lease covers them releases them as soon as its commit number is applied.
func (r *Replica) advanceReads() {
	if r.role() == wire.RoleMaster {
		for r.reads.Ask(time.Duration(r.now)) && r.leasedAt(Time(r.reads.AskedAt())) {
			// Wait for the commit number to be applied, because a write may have completed at a slave that applied it
			// before this server.
			r.reads.Answer(r.commit)
			r.readsApplied()
		}
		return
	}
	p := r.peer(r.slave.master)
	if r.role() != wire.RoleSlave || !r.slave.joined || p == nil || p.session == 0 || r.reads.Asked() != 0 {
		return
	}
	if r.reads.Ask(time.Duration(r.now)) {
		r.askCommit(p)
	}
}

// askCommit asks the master for the commit number of the outstanding round. A repeated request has the same id, so that an
// answer counts however long the link has delayed it.
func (r *Replica) askCommit(master *peer) {
	r.wake(r.now.Add(readIndexRetry))
	r.send(master, &wire.ReadIndex{Epoch: r.hard.Following, ID: r.reads.Asked()})
}

// onReadIndex handles a slave's request for the commit number that its reads must wait for. The master answers once it
// holds its lease.
func (r *Replica) onReadIndex(p *peer, m *wire.ReadIndex) {
	if r.role() != wire.RoleMaster || !p.joined || m.Epoch != r.epoch() {
		return
	}
	p.hasClients = true
	if p.readRound != m.ID {
		p.readRound = m.ID
		p.readRoundAt = r.now
	}
	r.serveReads()
}

// serveReads answers the read rounds and local reads that wait for the master's lease.
func (r *Replica) serveReads() {
	// Delay the answers while a rollback begins, because a slave must learn of the rollback before it serves content
	// that is about to be undone.
	rollbackBegins := r.KeepsOut() || r.clientMaps.Numbered.Rollback != nil && r.clientMaps.Applied.Rollback == nil
	for _, p := range r.peers {
		if p.readRound == 0 || rollbackBegins || !r.leasedAt(p.readRoundAt) {
			continue
		}
		if p.joined {
			r.send(p, &wire.ReadIndexOK{Epoch: r.epoch(), ID: p.readRound, Commit: r.commit})
		}
		p.readRound = 0
	}
	r.advanceReads()
}

// keepOut keeps new clients away between a rollback's check for clients and the rollback's record. The record's
// precondition cannot do that, because a client that only reads leaves no trace in the client map.
func (r *Replica) keepOut(ev KeepOut) {
	if r.role() != wire.RoleMaster {
		r.refuseElsewhere(ev.ID)
		return
	}
	r.master.keptOut = append(r.master.keptOut, ev.ID)
	r.result(Result{ID: ev.ID})
}

// KeepsOut reports whether this master must admit no client, because a rollback is about to begin.
func (r *Replica) KeepsOut() bool { return r.role() == wire.RoleMaster && len(r.master.keptOut) > 0 }

// onReadIndexOK handles the master's reply with its commit number. The slave's waiting reads are released once that
// number is applied.
func (r *Replica) onReadIndexOK(p *peer, m *wire.ReadIndexOK) {
	if r.role() != wire.RoleSlave || !r.slave.joined || p.id != r.slave.master || m.Epoch != r.hard.Following || m.ID == 0 || m.ID != r.reads.Asked() {
		return
	}
	r.slave.confirmedAt = r.now
	r.learnCommit(m.Commit)
	r.reads.Answer(m.Commit)
	r.readsApplied()
	r.advanceReads()
}

// readsApplied releases the reads whose commit number is now applied.
func (r *Replica) readsApplied() {
	if r.hard.Resync == nil {
		for _, id := range r.reads.Apply(r.applied) {
			r.releaseRead(id)
		}
	}
}

// onHeartbeatAck renews a slave's lease, counting from when the heartbeat was sent. The slave chooses the
// length, since its peer_timeout may differ from ours.
func (r *Replica) onHeartbeatAck(p *peer, m *wire.HeartbeatAck) {
	if r.role() != wire.RoleMaster || !p.joined || m.Epoch != r.epoch() || m.Incarnation != p.incarnation || !m.OK {
		return
	}
	if Time(m.SentAt) <= r.now && Time(m.SentAt) >= r.master.leaseFrom {
		p.leaseLength = min(max(0, time.Duration(m.Lease)), r.cfg.PeerTimeout)
		p.leaseUntil = max(p.leaseUntil, Time(m.SentAt).Add(p.leaseLength-p.leaseLength/leaseMargin))
	}
	if Time(m.SentAt) <= r.now {
		p.answeredBeat = max(p.answeredBeat, Time(m.SentAt))
		p.probation.Lags(r.now.Sub(Time(m.SentAt)), r.cfg.PeerTimeout)
	}
	r.onAck(p, &m.Ack)
}

// beatEvery returns the heartbeat interval: a fraction of the shortest lease, so that none expires between
// heartbeats.
func (r *Replica) beatEvery() time.Duration {
	least := r.cfg.PeerTimeout * leaseParts / 8
	for _, p := range r.peers {
		if p.leaseLength > 0 && r.writesWaitFor(p.id) {
			least = min(least, p.leaseLength)
		}
	}
	return max(2*least/3, min(beatIntervalMin, r.cfg.PeerTimeout/4))
}

// leased reports whether the master holds a lease from every slave that writes wait for.
func (r *Replica) leased() bool { return r.leasedAt(r.now) }

// leasedAt reports whether the leases prove that there was no other master at time t, which is enough for a read that had
// begun by then. So reads go on even if a link is so slow that each lease has expired when it arrives. Without that
// proof, a slave's reply was late, so the master sends another heartbeat at once.
func (r *Replica) leasedAt(t Time) bool {
	if t < r.Lease() {
		return true
	}
	if r.now.Sub(r.master.beatAt) >= beatIntervalMin {
		r.heartbeat()
	}
	return false
}

// Lease returns the time until which the master may read its image without asking a peer, or zero. The caller
// must compare it with the clock after the read.
func (r *Replica) Lease() Time {
	if r.role() != wire.RoleMaster || !r.master.serving || r.master.handover != nil {
		return 0
	}
	until := r.now.Add(time.Hour)
	for _, p := range r.peers {
		if r.writesWaitFor(p.id) && !p.vowed {
			until = min(until, p.leaseUntil)
		}
	}
	return until
}

// Alone reports whether no other server could answer a read: this master is the
// whole in-sync set, and nobody is being admitted to it.
func (r *Replica) Alone() bool {
	if r.role() != wire.RoleMaster || !r.master.serving {
		return false
	}
	for _, p := range r.peers {
		if r.writesWaitFor(p.id) {
			return false
		}
	}
	return true
}

// HasAsync reports whether a member of the volume is an asynchronous copy.
func (r *Replica) HasAsync() bool {
	return slices.ContainsFunc(r.state().Members, func(m roster.Member) bool { return m.Role == roster.Async })
}

// StaleReadable reports whether the image holds a consistent, though perhaps old, state of the volume, so that an
// export with stale=ok may be read.
func (r *Replica) StaleReadable() bool {
	return !r.blank() && r.role() != wire.RoleFailed && r.failedImage == nil && r.hard.Resync == nil && !r.redo.pending
}

// redo is the period after a restart in which records are applied again and the image may be inconsistent
// (rule M7).
type redo struct {
	pending    bool
	journalEnd record.Seq // the journal's end at the start of this run
	to         record.Seq // the first commit number received in this epoch
}

// finishRedo ends the replay after a restart, once the image has reached the first commit number of this epoch.
func (r *Replica) finishRedo() {
	if d := &r.redo; d.to != 0 && r.applied >= d.to {
		d.pending = false
	}
}
