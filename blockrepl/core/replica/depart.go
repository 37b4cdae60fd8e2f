package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Stop, on a slave or on a master that has handed over. Does: leaves the in-sync set before
// exiting if the policy allows it, and otherwise vows not to be promoted. Goes to: the Result of Stop.
//
// The slave keeps acknowledging until it has stored the roster that excludes it. No write blocks on it, and
// if it is later started alone it can warn that it may lack writes.

// departure is the state of a stopping slave that has asked its master to exclude it.
type departure struct {
	command uint64 // the ID of the Stop command to answer; 0: none
	until   Time   // deadline, in case the master lacks a majority
}

// departParts sets how long a stopping slave waits for its master to exclude it: PeerTimeout/departParts.
const departParts = 2

// depart asks the master to exclude this stopping slave from the in-sync set, and answers the Stop command afterwards.
// If no exclusion is possible or needed, it calls vow at once.
func (r *Replica) depart(command uint64) {
	p := r.peer(r.slave.master)
	if r.role() != wire.RoleSlave || !r.slave.joined || p == nil || !inSync(&r.hard.State, r.cfg.Self) ||
		r.hard.State.OnDegraded == roster.Suspend || r.departure.command != 0 {
		r.vow(command)
		return
	}
	r.departure = departure{command, r.now.Add(r.cfg.PeerTimeout / departParts)}
	r.wake(r.departure.until)
	r.send(p, &wire.TakeOver{Epoch: r.hard.Following})
}

// finishDeparture finishes the Stop command of a slave that has asked to be excluded, once the roster excludes it or the
// deadline has passed.
func (r *Replica) finishDeparture() {
	d := r.departure
	st := &r.hard.State
	out := !inSync(st, r.cfg.Self)
	if d.command == 0 || !out && r.now < d.until {
		return
	}
	r.departure = departure{}
	r.vow(d.command)
}

// vow answers a Stop. A slave first persists either its exclusion or a vow not to be promoted without its
// current master's knowledge. The shell announces the vow in its Leaving message, and the master then serves
// reads without this slave's lease (rule M9).
func (r *Replica) vow(command uint64) {
	in := inSync(&r.hard.State, r.cfg.Self)
	if r.role() != wire.RoleSlave || !r.slave.joined || r.vowCommand != 0 ||
		in && r.hard.State.OnDegraded == roster.Majority { // no vow is needed, because the majority will exclude this server
		r.result(Result{ID: command})
		return
	}
	epoch := r.hard.Following
	was := r.hard.State.Roster
	r.vowCommand = command
	if in {
		r.hard.Vow = epoch
	}
	r.saveHard(func() {
		id := r.vowCommand
		r.vowCommand = 0
		if r.hard.State.Compare(&was) != 0 || in && r.hard.Vow != epoch {
			r.depart(id) // a readmission, a mastership or a new Join has canceled the vow meanwhile
			return
		}
		r.result(Result{ID: id})
	})
}

// Vow returns the epoch to whose master this server has durably vowed not to be promoted, or zero. The shell
// sends it during a graceful stop.
func (r *Replica) Vow() record.Epoch {
	if r.stable.Vow != r.hard.Vow {
		return record.Epoch{}
	}
	return r.hard.Vow
}
