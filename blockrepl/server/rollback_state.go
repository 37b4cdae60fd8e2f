package server

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// Comes from: the record that starts a rollback. Every server keeps it in its table of writers, even
// after a resync. Does: keeps clients out until the rollback ends. Goes to: package refill, which
// writes the old content on the current master, so a rollback survives a failover.

// RollbackFunc writes the old content of b and commits the record that ends the rollback. It returns
// a RollbackStall with its error if no reachable server has that content.
type RollbackFunc func(ctx context.Context, v *Volume, b *writers.Rollback) (*RollbackStall, error)

// OnRollback registers the function that a master calls, repeatedly if it fails, while a rollback is pending.
func (s *Server) OnRollback(f RollbackFunc) { s.rollback.Store(&f) }

// PendingRollback returns the rollback in progress, or nil.
func (v *Volume) PendingRollback() *writers.Rollback {
	if b := v.published.rollback.Load(); b != nil || v.past == nil {
		return b
	}
	// Versions before 0.2.0 record a rollback only in the bookmark, not in the table that they store or send.
	if b, ok := v.past.Back(); ok {
		return &writers.Rollback{Name: b.Name, To: b.Back}
	}
	return nil
}

// CheckNoRollback returns a refusal for a command while a rollback is in progress.
func (v *Volume) CheckNoRollback() error {
	if v.PendingRollback() == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %s is going back to an earlier state; try again when it is there: blockrepl status %[2]s", replica.ErrRefused, v.Name())
}

// rollbackAbort returns the error for a connecting client during a rollback, or nil.
func (v *Volume) rollbackAbort() error {
	b := v.PendingRollback()
	if b == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %q is going back to an earlier state; what it held before is bookmark %s", ErrAborted, v.Name(), b.Name)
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
			c.cutOff("the volume is going back to an earlier state")
		}
	}
	run := v.s.rollback.Load()
	if !v.published.hasLease() || run == nil { // not the master, or not yet
		v.rollbackStall.Store(nil)
		return
	}
	ctx, cancel := v.untilStop()
	defer cancel()
	stall, err := (*run)(ctx, v, b)
	v.rollbackStall.Store(stall)
	if err != nil {
		v.logLimited(slog.LevelWarn, "rollback is interrupted; the master tries again", "bookmark", b.Name, "err", err)
	}
}

// RollbackStall describes a rollback whose target no reachable server can read.
type RollbackStall struct {
	To     uint64   // the target's number
	Undo   string   // the undo bookmark; "" if that is unavailable too
	Others bool     // other bookmarks are available
	Silent []string // unreachable servers, which may have the target
}
