package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Stored, and the master's heartbeats. Does: acknowledges fsynced records and grants the master a
// lease. Goes to: commit.go and reads.go on the master.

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
		Free: r.free, Image: r.image, Resyncing: r.resyncing(),
	}
}

// onHeartbeat replies to the master. The reply grants a lease, during which this server will not be promoted
// (rule M9).
func (r *Replica) onHeartbeat(p *peer, h *wire.Heartbeat) {
	r.witnessCommits(h)
	if r.takes(h.Epoch) {
		r.takeover.heard = r.now
	}
	a := r.ack()
	if r.role() != wire.RoleSlave || r.slave.master != p.id || h.Epoch != r.hard.Following || !r.takes(h.Epoch) || a == nil {
		switch {
		case h.Epoch.IsZero():
		case r.hard.Following != h.Epoch && r.hard.Promised != h.Epoch, h.Epoch.Less(r.hard.Promised), r.forgot != "":
			r.send(p, r.greeting()) // fences a master that has no writes in flight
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
	r.heardCommit(h.Commit)
	if h.Last > r.last.Seq && r.slave.window.Empty() && r.slave.stalled && r.slave.stalledAt == r.last.Seq && !r.slave.full {
		r.count("requests_sent", 1)
		r.send(p, &wire.Request{Epoch: r.hard.Following, From: r.last.Seq + 1, To: h.Last})
	}
	r.slave.stalled, r.slave.stalledAt = h.Last > r.last.Seq, r.last.Seq
}
