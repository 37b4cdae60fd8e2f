package blockrepl

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/writers"
)

// Comes from: the record that starts a rollback. Every server keeps it in its table of writers, even
// after a resync. Does: keeps clients out until the rollback ends. Goes to: package refill, which
// writes the old content on the current master, so a rollback survives a failover.

// RollbackFunc writes the old content of b and commits the record that ends the rollback. It returns
// a RollbackStall with its error if no reachable server has that content.
type RollbackFunc func(ctx context.Context, v *Volume, b *writers.Back) (*RollbackStall, error)

// OnRollback registers the function that a master calls, repeatedly if it fails, while a rollback is pending.
func (s *Server) OnRollback(f RollbackFunc) { s.rollback.Store(&f) }

// PendingRollback says where the volume goes back to; nil: nowhere.
func (v *Volume) PendingRollback() *writers.Back {
	if b := v.back.Load(); b != nil || v.past == nil {
		return b
	}
	// A server of an earlier version has stored nothing else, or given this one its table.
	if b, goes := v.past.Back(); goes {
		return &writers.Back{Name: b.Name, To: b.Back}
	}
	return nil
}

// GoesBack refuses what cannot be done while the volume goes back to an earlier state.
func (v *Volume) CheckNoRollback() error {
	if v.PendingRollback() == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %s is going back to an earlier state; try again when it is there: blockrepl status %[2]s", replica.ErrRefused, v.Name())
}

// rollbackAbort is why no client may be let in; nil when it may.
func (v *Volume) rollbackAbort() error {
	b := v.PendingRollback()
	if b == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %q is going back to an earlier state; what it held before is bookmark %s", ErrAborted, v.Name(), b.Name)
}

// driveRollback is for the sweep: it sends clients away, and does the master's part. It ends with the work,
// or when the volume stops, which closes its connection.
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
	if v.lease.Load() == 0 || run == nil { // not the master, or not yet
		v.rollbackStall.Store(nil)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	v.wg.Go(func() {
		select {
		case <-v.sweepEnd:
			cancel()
		case <-ctx.Done():
		}
	})
	lost, err := (*run)(ctx, v, b)
	v.rollbackStall.Store(lost)
	if err != nil {
		v.say(slog.LevelWarn, "rollback is interrupted; the master tries again", "bookmark", b.Name, "err", err)
	}
}

// RollbackStall is why a volume that goes back to an earlier state gets no further.
type RollbackStall struct {
	To     uint64   // the number of that state
	Undo   string   // the bookmark of the state before; "": no server that answers can show it
	Others bool     // they can show other bookmarks
	Silent []string // servers that do not answer, and may have what is missing
}
