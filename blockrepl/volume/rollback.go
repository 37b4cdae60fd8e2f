package volume

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a pending rollback in the client map. Does: keeps clients out until the rollback ends, and runs it on the
// master. Goes to: package populate, which writes the old content.

// RollbackFunc writes the content to which the rollback b returns, and commits the record that ends the rollback. If it
// cannot read that content, it returns a RollbackStall with its error.
type RollbackFunc func(ctx context.Context, v *Volume, b *writers.Rollback) (*RollbackStall, error)

// OnRollback registers the function that a master calls, repeatedly if it fails, while a rollback is pending.
func (h *Host) OnRollback(f RollbackFunc) { h.rollback.Store(&f) }

// PendingRollback returns the rollback in progress, or nil. Every server keeps it in its client map, even after a
// resync, so a rollback survives a failover.
func (v *Volume) PendingRollback() *writers.Rollback {
	if b := v.published.rollback.Load(); b != nil || v.SnapshotStore == nil {
		return b
	}
	// Versions before 0.2.0 recorded a rollback only in the snapshot, not in the client map that they have stored.
	if b, ok := v.SnapshotStore.Back(); ok {
		return &writers.Rollback{Name: b.Name, To: b.Back}
	}
	return nil
}

// CheckNoRollback returns a refusal for a command while a rollback is in progress.
func (v *Volume) CheckNoRollback() error {
	if v.PendingRollback() == nil {
		return nil
	}
	return finding.Errorf("%w: volume %s is going back to an earlier state; try again when the rollback has finished: %v", replica.ErrRefused, v.Name(), finding.Run("status", v.Name()))
}

// rollbackAbort returns the error for a connecting client during a rollback, or nil.
func (v *Volume) rollbackAbort() error {
	if v.published.keepsOut.Load() {
		return fmt.Errorf("%w: volume %q is about to go back to an earlier state", ErrAborted, v.Name())
	}
	b := v.PendingRollback()
	if b == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %q is going back to an earlier state; what it held before is snapshot %s", ErrAborted, v.Name(), b.Name)
}

const rollbackText = "the volume is going back to an earlier state"

// blockedByRollback reports whether a rollback is pending, so that a read of c must go unanswered. driveRollback
// disconnects the client only a moment later. A client that connected after the rollback command's check could
// otherwise mount the content that is about to be replaced.
func (c *Conn) blockedByRollback() bool {
	return c.v.published.rollback.Load() != nil && !c.info.rollback
}

// unlessRollback returns err, the result of a read, unless a rollback is pending. In that case it disconnects c, and
// returns ErrAborted.
func (c *Conn) unlessRollback(err error) error {
	if c.blockedByRollback() {
		c.cutOff(rollbackText)
		return ErrAborted
	}
	return err
}

// driveRollback disconnects clients during a rollback and, on the master, runs it. It returns when the
// attempt ends or the volume stops.
func (v *Volume) driveRollback() {
	b := v.PendingRollback()
	if b == nil {
		v.rollbackStall.Store(nil)
		return
	}
	for _, c := range v.clients.list() {
		if !c.info.rollback {
			c.cutOff(rollbackText)
		}
	}
	run := v.host.rollback.Load()
	if !v.published.hasLease() || run == nil { // not the master, or not yet
		v.rollbackStall.Store(nil)
		return
	}
	was := v.rollbackStall.Load()
	stall, err := (*run)(v.jobs.Context(), v, b)
	if stall != nil {
		stall.Repeated = was != nil && was.Name == stall.Name
	}
	v.rollbackStall.Store(stall)
	if err != nil {
		v.logLimited(slog.LevelWarn, "rollback is interrupted; the master tries again", "snapshot", b.Name, "err", err)
	}
}

// RollbackProceeds clears the rollback's stall from the status, because its cause is gone. The RollbackFunc calls it
// instead of waiting to return, since the rest of the rollback may take hours.
func (v *Volume) RollbackProceeds() { v.rollbackStall.Store(nil) }

// RollbackStall describes a rollback whose target no reachable server can read.
type RollbackStall struct {
	Name     string // of the rollback
	Repeated bool   // the previous attempt at the rollback could not read its target either
	// If a server has the rollback's target, Lost or Cause says why it cannot be read.
	Lost  record.Extent // the first block that is damaged everywhere
	Cause string

	To     uint64   // the record number of the state to go back to
	Undo   string   // the undo snapshot; "" if that is unavailable too
	Others bool     // other snapshots are available
	Silent []string // unreachable servers, which may have the target
}
