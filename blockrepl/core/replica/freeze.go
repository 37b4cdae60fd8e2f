package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Freeze and Thaw, the steps of a snapshot across several volumes. Does: numbers no change between
// the two, and then numbers the snapshot. Goes to: write.go, where changes queue meanwhile.
//
// A snapshot that is committed this way holds the volume's state at every instant of its freeze. Clocks only
// bound the wait of clients; they play no part in that promise. It rests on two rules:
//
//   - The snapshot is numbered by the mastership that froze, before any change that waited.
//   - Unlike other commands, it is never forwarded or retried, so it cannot get a later number.

// freeze is the state of a master that holds back writes for a snapshot of several volumes.
type freeze struct {
	group int64 // Freeze.Group of the current freeze; 0: not frozen
	since Time
	// snapshot is the number of the snapshot's record while that is not applied yet, or 0. result answers the Thaw
	// command once the record is applied.
	// Invariant: snapshot or group is 0.
	snapshot record.Seq
	result   Result
}

// freeze makes the master hold back changes for a snapshot of several volumes. It requires a lease, so that clients do
// not wait for a snapshot that could not be committed.
func (r *Replica) freeze(ev Freeze) {
	switch {
	case r.role() != wire.RoleMaster:
		r.refuseElsewhere(ev.ID)
	case r.frozen() || r.master.freeze.snapshot != 0:
		r.result(Result{ID: ev.ID, Err: ErrFrozen})
	case !r.leased() || r.standby().Moves():
		r.result(Result{ID: ev.ID, Err: ErrNotReady})
	default:
		if !ev.DryRun {
			r.master.freeze = freeze{group: ev.Group, since: r.now}
		}
		r.result(Result{ID: ev.ID})
	}
}

func (r *Replica) frozen() bool { return r.master.freeze.group != 0 }

// thaw ends a group's freeze and numbers its snapshot, if any. advanceMaster then numbers the queued changes.
func (r *Replica) thaw(ev Thaw) {
	if r.role() != wire.RoleMaster || !r.frozen() || r.master.freeze.group != ev.Group {
		r.result(Result{ID: ev.ID, Err: ErrThawed})
		return
	}
	f := &r.master.freeze
	f.group = 0
	f.result = Result{ID: ev.ID, Frozen: r.now.Sub(f.since)}
	switch {
	case ev.Snapshot == nil:
		r.result(f.result)
	case !r.inService(): // a handover has begun, and the successor may already know the journal's end
		r.result(Result{ID: ev.ID, Err: ErrThawed})
	default:
		rec := r.own(&Op{Rec: writers.MarkPayload{Detach: true, Command: new(ev.Snapshot.Mark())}.Record()}, 0).Rec
		rec.Time = ev.Group
		r.number(rec)
		f.snapshot = rec.Seq
	}
}

// advanceFreeze ends a freeze after FreezeMax, and answers a Thaw once its snapshot is applied.
func (r *Replica) advanceFreeze() {
	f := &r.master.freeze
	switch {
	case f.snapshot != 0 && r.applied >= f.snapshot:
		f.snapshot = 0
		r.result(f.result)
	case r.frozen() && r.now.Sub(f.since) >= FreezeMax:
		f.group = 0
		r.warn(NoteThawed, "after", r.now.Sub(f.since).Round(time.Millisecond).String())
	case r.frozen():
		r.wake(f.since.Add(FreezeMax))
	}
}

// abandonFreeze fails a pending Thaw command with ErrFenced when the mastership ends. The outcome is unknown, because
// the next master may still commit the snapshot.
func (r *Replica) abandonFreeze() {
	if r.master != nil && r.master.freeze.snapshot != 0 {
		r.result(Result{ID: r.master.freeze.result.ID, Err: ErrFenced})
	}
}
