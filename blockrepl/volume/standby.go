package volume

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// Comes from: the standby state in the client map. A standby is a volume that follows the backups of a volume in
// another cluster. Does: publishes and replaces that state, and makes a standby or a superseded volume read-only for
// clients. Goes to: package standby, which decides about that state.

// Standby returns the volume's standby state as of the journal's end, without blocking. It is nil for a volume that was
// never a standby or superseded. A witness knows only the state that the volume was created with.
func (v *Volume) Standby() *writers.Standby {
	s := v.published.standby.Load()
	r := v.published.roster.Load()
	if s != nil || r == nil {
		return s
	}
	return writers.Born(r.Settings.Get(roster.KeyStandby))
}

// CommitStandby replaces the volume's standby state by next, in one record with the change of snapshots b. next.Seq
// must be that of the state to replace. It returns the stored state once the record is applied here. Only the master
// may call it. precondition may be nil.
func (v *Volume) CommitStandby(ctx context.Context, next writers.Standby, b writers.Command, precondition *writers.Precondition) (*writers.Standby, error) {
	_, err := v.Command(ctx, func(id uint64) replica.Event {
		return replica.CommitMark{ID: id, Command: b, Precondition: precondition, Standby: &next}
	})
	if err != nil {
		return nil, err
	}
	stored := v.Standby()
	if stored == nil || !v.State().Leads { // the next master may have replaced the state
		return nil, fmt.Errorf("%w: server %s no longer leads volume %s", replica.ErrUnknown, v.host.ID, v.Name())
	}
	if err := v.Applier.Reach(ctx, stored.Seq); err != nil {
		return nil, fmt.Errorf("%w: server %s has committed the change of volume %s, but has not applied it: %w", replica.ErrUnknown, v.host.ID, v.Name(), err)
	}
	return stored, nil
}

// CheckNoStandby returns a refusal for a command that would change a standby.
func (v *Volume) CheckNoStandby() error {
	if s := v.Standby(); s == nil || s.Phase != writers.Following {
		return nil
	}
	return finding.Errorf("%w: volume %s is a standby, and follows its source; make the change there; or, if the source is lost: %v",
		replica.ErrRefused, v.Name(), finding.Run("backup activate", v.Name()))
}

// barsWriter reports whether a client may only read, because the volume is a standby or was superseded by its standby.
// The master refuses a standby's writers too. For a superseded volume this is the only check, because the master must
// not fail a client that is connected and has yet to write (rule Y5).
func (v *Volume) barsWriter(info *ClientInfo) bool {
	s := v.Standby()
	switch {
	case s == nil || info.Addr == ownAddr:
		return false
	case s.Phase != writers.Superseded:
		return s.IsStandby()
	case info.Resumed:
		return false
	case info.Begin: // a new client, even if it has the name of a spared one
		return true
	}
	returns := info.Token != 0 || info.Reconnects || slices.Contains(v.clients.recentlyDisconnected(time.Now()), info.Identity)
	return !returns || !slices.Contains(s.Successor.Spared, writers.Identity(info.Identity))
}
