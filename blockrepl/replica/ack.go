package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Stored, and the master's heartbeats. Does: tells the master what is fsynced here,
// and gives it a lease. Goes to: progress.go and reads.go of the master.

// ackDurable tells the master what is durable here.
func (r *Replica) ackDurable() {
	if a := r.ack(); a != nil && a.Durable.Seq > r.slave.acked {
		r.slave.acked = a.Durable.Seq
		r.send(r.peer(r.slave.master), a)
	}
}

// ack says what is durable; nil while this server follows nobody.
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

// onHeartbeat answers the master. The answer is a lease: no promotion here for the
// time that it says (rule 9).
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
			r.send(p, r.greeting()) // a master without writes under way hears it, too
		default: // alive, but not joined: a server that says nothing would be taken for dead and never be joined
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
