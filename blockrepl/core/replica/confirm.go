package replica

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: Confirm, the first step of a command. Does: finds out whether this server is cut off, and changes
// nothing. Goes to: the command's checks, and then command.go or change.go.
//
// A server notices a partition only after peer_timeout. A record or a roster that it made meanwhile would have an
// unknown outcome. One round trip beforehand turns nearly all of those into plain refusals.

// confirmRead is the bit that is set in the ID of a read which a Confirm event has queued, to tell it from a client's
// read.
const confirmRead = 1 << 63

// confirm is a Confirm event that has not been answered yet.
type confirm struct {
	Confirm
	since   Time
	reading bool // the read that the Confirm has queued is not released yet
	heardAt Time // when the peers had answered, and only the read was left; 0: not yet
}

func (r *Replica) confirm(ev Confirm) {
	if _, witness := r.witness(&r.hard.State); ev.Master && (witness || r.hard.Resync != nil && r.follows()) {
		r.refuseElsewhere(ev.ID)
		return
	}
	r.confirms = append(r.confirms, confirm{Confirm: ev, since: r.now, reading: ev.Master})
	if r.role() == wire.RoleMaster {
		r.heartbeat()
	}
	if ev.Master {
		r.read(ev.ID | confirmRead)
	}
}

// releaseRead reports that the read with this ID may proceed: to the shell for a client's read, or to the waiting
// Confirm that queued it.
func (r *Replica) releaseRead(id uint64) {
	if id&confirmRead == 0 {
		r.out.Reads = append(r.out.Reads, id)
	} else if i := slices.IndexFunc(r.confirms, func(c confirm) bool { return c.ID|confirmRead == id }); i >= 0 {
		r.confirms[i].reading = false
	}
}

// advanceConfirms answers the waiting Confirm events that have succeeded or run out of time.
func (r *Replica) advanceConfirms() {
	waiting := r.confirms[:0]
	for _, c := range r.confirms {
		if !r.answerConfirm(&c) {
			waiting = append(waiting, c)
		}
	}
	r.confirms = waiting
}

// answerConfirm answers c, or returns false if c must wait.
func (r *Replica) answerConfirm(c *confirm) bool {
	why := r.awaitedBy(c)
	until := c.since.Add(c.Wait)
	if why.Why == "" {
		c.heardAt = cmp.Or(c.heardAt, r.now)
		until = c.heardAt.Add(c.Apply)
	}
	switch {
	case why.Why == "" && !c.reading:
		r.result(Result{ID: c.ID, Precondition: writers.Precondition{Epoch: r.epoch(), AsOf: r.applied}})
	case r.now < until:
		r.wake(until)
		return false
	case why.Why == "":
		r.result(Result{ID: c.ID, Precondition: writers.Precondition{Epoch: r.epoch(), AsOf: r.commit}})
	case r.follows(): // redirect to the master, which can say what is wrong
		r.refuseElsewhere(c.ID)
	default:
		r.refuse(c.ID, health.Reason{Why: health.WhyUnconfirmed, Cause: &why})
	}
	return true
}

// awaitedBy returns why the Confirm c cannot succeed yet, such as a voter that has not answered since c began, or the
// zero Reason.
func (r *Replica) awaitedBy(c *confirm) health.Reason {
	if r.role() != wire.RoleMaster {
		if c.Master && (!r.follows() || r.slave.confirmedAt < c.since) {
			return r.masterless()
		}
		return health.Reason{}
	}
	if c.Lease {
		return r.leaseOlderThan(c.since)
	}
	for _, p := range r.peers {
		m, _ := r.hard.State.Member(p.id)
		if (m.Votes || r.writesWaitFor(p.id)) && p.session != 0 && p.state != health.Down && p.lastHeard < c.since {
			return health.Because(health.WhySilent, p.id)
		}
	}
	if !c.Master || r.leased() {
		return health.Reason{}
	}
	if why := r.obstacle(nil); why.Why != "" {
		return why
	}
	return health.Fact(health.WhyNoLease, r.cfg.Self)
}

// leaseOlderThan names a slave whose lease this master relies on, and that has answered no heartbeat sent after since.
// It returns the zero Reason if there is no such slave.
func (r *Replica) leaseOlderThan(since Time) health.Reason {
	for _, p := range r.peers {
		if r.writesWaitFor(p.id) && !p.vowed && r.now < p.leaseUntil && p.answeredBeat < since {
			r.wake(p.leaseUntil)
			return health.Because(health.WhySilent, p.id)
		}
	}
	return health.Reason{}
}
