package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// slave is the state of the slave role.
type slave struct {
	master record.ServerID
	// joined is set once this slave has accepted the master's Join: our journal equals the master's up to our last record.
	// Invariant: it implies a link to master, whose epoch is hard.Following, hard.State.Epoch and hard.Promised.
	joined bool
	// epochStart is the number of the record that began the master's epoch. Lower commit numbers are ignored.
	// Invariant: epochStart <= forwardCutoff.
	epochStart    record.Seq
	forwardCutoff record.Seq // changes forwarded over earlier links get a number at or below this, or never get one
	cutoffSettled bool       // settleForwards has retried the changes of earlier links that got no number
	// window holds the records that arrived ahead of a gap in the stream.
	// Invariant: while joined, they are all above last.Seq+1.
	window tail.Window
	// acked is the number of the last record that this slave has acknowledged.
	// Invariant: while joined, acked <= max(durable, hard.Match).
	acked          record.Seq
	requested      record.Seq      // the last number requested after a gap
	requestAgainAt Time            // when to repeat that request
	beat           *wire.Heartbeat // the master's newest heartbeat, for status
	confirmedAt    Time            // when the master last answered a ReadIndex request
	forwards       uint64          // Forwards sent on this link
	link           uint64          // incremented for each new master or link to it
	// outbox holds the changes forwarded in this Step.
	// Invariant: it is empty between Steps.
	outbox []*Op
	floor  record.Seq
	// stalledSince is when a heartbeat showed that records after stalledAt are missing; 0: none are. If none arrives before
	// the next heartbeat, the end of the stream was lost.
	stalledSince Time
	stalledAt    record.Seq
	full         bool // records were dropped for lack of space (see resume)
}

// tickSlave runs the slave's timers.
func (r *Replica) tickSlave() {
	r.mayCreate()
	r.askWhetherCreated()
	r.mayRestart()
	if r.role() != wire.RoleSlave || !r.slave.joined {
		return
	}
	for _, p := range r.peers { // a former master that was marked down may be responsive again
		if p.id != r.slave.master && p.state == health.Down && p.session != 0 && p.statusMessage != nil && !p.split && !r.unheard(p) {
			r.setState(p, health.Live, health.Reason{})
		}
	}
	p := r.peer(r.slave.master)
	if p == nil || p.session == 0 {
		return
	}
	r.askMissing(p)
	r.resume(p)
	if r.unheard(p) && p.state != health.Down {
		r.setState(p, health.Down, health.Fact(health.WhyMasterQuiet, r.unheardFor(p)))
	} else if p.state == health.Down && !r.unheard(p) {
		r.setState(p, health.Live, health.Reason{})
	}
	if r.reads.Late(time.Duration(r.now), readIndexRetry) {
		r.askCommit(p)
	}
	r.advanceReads()
}
