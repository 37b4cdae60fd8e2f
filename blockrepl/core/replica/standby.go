package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: write.go and command.go, on the master. Does: allows only the follower, which replays the source's
// archive, to change a standby, and only within a dirty interval (rules Y1 and Y2). Goes to: the refusals in those
// files.

// StoredStandby returns the volume's standby state, as the client map has it at the journal's end, or nil.
func (r *Replica) StoredStandby() *writers.Standby { return r.clientMaps.Numbered.Standby }

// Fills returns the volume's newest fills (runs of records that a rollback, restore or the like wrote), as the client
// map has them at the journal's end, or nil.
func (r *Replica) Fills() *writers.Fills { return r.clientMaps.Numbered.Fills }

// Breaks returns the newest breaks as of the journal's end.
func (r *Replica) Breaks() writers.Breaks { return r.clientMaps.Numbered.Breaks }

// standby is like StoredStandby, but falls back on the state that the volume was created with.
func (r *Replica) standby() *writers.Standby {
	if s := r.clientMaps.Numbered.Standby; s != nil {
		return s
	}
	return writers.Born(r.hard.State.Settings.Get(roster.KeyStandby))
}

// mayAttach reports whether the volume's standby phase allows the sender of an attach record to attach. A standby
// admits only its follower on this server, and a rollback.
func (r *Replica) mayAttach(m *writers.MarkPayload, origin record.ServerID) bool {
	s := r.standby()
	if m.Identity == writers.FollowerIdentity {
		return s != nil && s.Phase == writers.Following && origin == r.cfg.Self
	}
	return !s.IsStandby() || m.Identity == writers.RollbackIdentity && m.Takeover
}

// isConsistentStandby reports whether the volume is a standby that holds a consistent state of its source. No write may
// change it until a dirty interval begins.
func (r *Replica) isConsistentStandby() bool {
	s := r.clientMaps.Numbered.Standby
	return s != nil && s.Phase == writers.Following && s.DirtyInterval == nil
}

// refusedByStandby returns why the volume's standby phase forbids a command's control record m, or the zero Reason.
func (r *Replica) refusedByStandby(m *writers.MarkPayload, origin record.ServerID) health.Reason {
	s := r.standby()
	b := m.Command
	if next := m.Standby; next != nil {
		follower := r.clientMaps.Numbered.Rival(writers.FollowerIdentity, true)
		switch {
		case origin != r.cfg.Self, s.Vouches(next) && !(follower.Attached && follower.Server == origin):
			return health.Fact(health.WhyOtherMaster)
		case s != nil && s.Seq != next.Seq, r.clientMaps.Numbered.Rollback != nil && next.Phase != writers.Superseded:
			return health.Fact(health.WhyOtherCommand)
		}
		return health.Reason{}
	}
	if s.Needs(b.Name+b.Existing) || b.RollbackTo != 0 && s != nil && s.Phase == writers.Following {
		return health.Fact(health.WhyStandby)
	}
	return health.Reason{}
}

// snapshotsInconsistentState reports whether a command's record would take a snapshot of a standby in a state that its
// source never had. The follower's own snapshots, which carry a Standby, are exempt, because the follower knows when
// the state is consistent.
func (r *Replica) snapshotsInconsistentState(rec *record.Record) bool {
	if !r.standby().Moves() || rec.Kind != record.KindMark {
		return false
	}
	m, _ := writers.ReadMark(rec) // cannot fail: this server made the record, or isCommand has parsed it
	return m.Standby == nil && !m.Command.Remove && !m.Command.Done
}
