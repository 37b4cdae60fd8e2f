package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: write.go and command.go, on the master. Does: keeps all but the follower from changing a standby, and
// the follower from changing it outside a stretch (rules Y1 and Y2). Goes to: their refusals.

// StoredStandby returns the state in the table at the journal's end, or nil.
func (r *Replica) StoredStandby() *writers.Standby { return r.clientMaps.Numbered.Standby }

// Fills returns those in the table at the journal's end, or nil.
func (r *Replica) Fills() *writers.Fills { return r.clientMaps.Numbered.Fills }

// standby is like StoredStandby, but falls back on the state that the volume was created with.
func (r *Replica) standby() *writers.Standby {
	if s := r.clientMaps.Numbered.Standby; s != nil {
		return s
	}
	return writers.Born(r.hard.State.Settings.Get(roster.KeyStandby))
}

// mayAttach reports whether the volume's phase admits the sender of an attach record.
func (r *Replica) mayAttach(m *writers.MarkPayload, origin record.ServerID) bool {
	s := r.standby()
	if m.Identity == writers.FollowerIdentity {
		return s != nil && s.Phase == writers.Following && origin == r.cfg.Self
	}
	return !s.IsStandby() || m.Identity == writers.RollbackIdentity && m.Takeover
}

// isConsistentStandby reports whether the volume is a standby that holds a whole state, which no write may change.
func (r *Replica) isConsistentStandby() bool {
	s := r.clientMaps.Numbered.Standby
	return s != nil && s.Phase == writers.Following && s.DirtyInterval == nil
}

// refusedByStandby returns why the volume's phase forbids a command's mark, or the zero Reason.
func (r *Replica) refusedByStandby(m *writers.MarkPayload, origin record.ServerID) health.Reason {
	s := r.standby()
	b := m.Snapshot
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
	needed := s.IsStandby() && (s.DirtyInterval != nil || s.Phase == writers.Activating)
	if needed && b.Name+b.Existing == writers.ConsistentSnapshot || b.RollbackTo != 0 && s != nil && s.Phase == writers.Following {
		return health.Fact(health.WhyStandby)
	}
	return health.Reason{}
}

// takesMixed reports whether a command's record would take a snapshot of a state that the standby's source never had.
// The follower knows better, and sends its snapshots with a Standby.
func (r *Replica) takesMixed(rec *record.Record) bool {
	if !r.standby().Moves() || rec.Kind != record.KindMark {
		return false
	}
	m, _ := writers.ReadMark(rec) // isCommand has read it
	return m.Standby == nil && !m.Snapshot.Remove && !m.Snapshot.Done
}
