package populate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the master's sweep, while a rollback is pending. Does: writes the old content, or finds out what
// stalls the rollback. Goes to: a final record that ends it, or the status.

// errSuperseded stops a rollback that the operator has replaced with another one.
var errSuperseded = errors.New("the rollback was superseded")

// runRollback writes the old content to which the rollback b returns, and commits the record that ends the rollback. If
// it cannot read that content, it also returns a report of the stall for the status. It implements volume.RollbackFunc.
func runRollback(ctx context.Context, v *volume.Volume, b *writers.Rollback) (*volume.RollbackStall, error) {
	target, stall, found := findTarget(ctx, v, b)
	if !found {
		return stall, fmt.Errorf("%w: no server that answers can show record number %d of the volume", snapshot.ErrGone, b.To)
	}
	err := writeBack(ctx, v, b, target)
	switch lost, damaged := errors.AsType[*lostError](err); {
	case err == nil, errors.Is(err, errSuperseded):
		return nil, nil
	case errors.Is(err, volume.ErrAborted), errors.Is(err, replica.ErrRefused), errors.Is(err, replica.ErrUnknown), ctx.Err() != nil:
		return nil, err // no stall to report, because the volume's own state explains these errors
	case damaged:
		stall.Lost = lost.list[0]
	default:
		stall.Cause = err.Error()
	}
	return stall, err
}

// findTarget looks up the rollback's target state. It also prepares the report for a stall, which says what other
// snapshots the operator could roll back to.
func findTarget(ctx context.Context, v *volume.Volume, b *writers.Rollback) (target client.Snapshot, stall *volume.RollbackStall, found bool) {
	to := client.Moment{Seq: uint64(b.To)}
	list := v.PointInTime().SnapshotsAt(ctx, to)
	stall = &volume.RollbackStall{Name: b.Name, To: to.Seq, Silent: slices.Sorted(maps.Keys(list.Silent))}
	for i := range list.Snapshots {
		if name := list.Snapshots[i].Name; name == b.Undo() {
			stall.Undo = name
		} else if name != b.Name {
			stall.Others = true
		}
	}
	if m := list.Moment; m != nil {
		list.Snapshots = append(list.Snapshots, *m)
	}
	i := slices.IndexFunc(list.Snapshots, func(b client.Snapshot) bool { return b.Seq == to.Seq })
	if i < 0 {
		return target, stall, false
	}
	return list.Snapshots[i], stall, true
}

// writeBack writes the target's content and ends the rollback.
func writeBack(ctx context.Context, v *volume.Volume, b *writers.Rollback, target client.Snapshot) error {
	old, err := v.PointInTime().OpenSnapshot(ctx, target)
	if err != nil {
		return err
	}
	defer old.Close()
	// If the last attempt stalled at a lost range, read that range first. Otherwise each attempt would compare
	// everything before the damage, only to fail again.
	if was := v.Local().RollbackStall; was != nil && was.Name == b.Name && was.Lost.Len() > 0 {
		if err := readOld(ctx, old, make([]byte, was.Lost.Len()), was.Lost.Lo, false); err != nil {
			return err
		}
	}
	v.RollbackProceeds()
	conn, err := v.ConnectSelf(ctx, volume.RollbackIdentity)
	if err != nil {
		return err
	}
	// The rollback's first write takes the volume over from the client that holds it. So passes repeat until one finds
	// no difference, which catches whatever that client wrote until then. Holes are punched in every pass without a
	// comparison, so only those of the first pass cause another pass.
	w := &writer{conn: conn, acceptLoss: b.AcceptLoss}
	// A volume cannot shrink. What it has grown by since the target state had no data at that time.
	if added := conn.Size() - old.SizeBytes; added > 0 {
		err = cmp.Or(w.submit(ctx, volume.OpHole, old.SizeBytes, added, nil), w.flush())
	}
	for first, again := true, true; again && err == nil; first = false {
		var pass copied
		pass, err = rollbackPass(ctx, v, b, w, old)
		err = cmp.Or(err, w.flush())
		again = pass.differed || first && pass.hole
	}
	if err = errors.Join(err, conn.Close()); err != nil {
		return err
	}
	if err := v.CommitChecked(ctx, b.End(), nil); err != nil {
		return err
	}
	v.PostNote(&replica.Note{Text: replica.NoteRolledBack, Args: []any{"bookmark", old.Name, "seq", old.Seq, "before", b.Name}})
	return nil
}

// rollbackPass copies the old content over every extent that has changed since the target state.
func rollbackPass(ctx context.Context, v *volume.Volume, b *writers.Rollback, w *writer, old *pointintime.Reader) (sum copied, err error) {
	var total int64
	for x, err := range old.Changed(ctx) {
		if err != nil {
			return sum, err
		}
		total += x.Len()
	}
	work := v.BeginWork("rollback", total)
	defer work.End()
	for x, err := range old.Changed(ctx) {
		if err != nil {
			return sum, err
		}
		for x.Lo < x.Hi {
			if now := v.PendingRollback(); now == nil || *now != *b {
				return sum, errSuperseded
			}
			c, err := w.copyOld(ctx, old, x.Lo, x.Hi)
			if err != nil {
				return sum, err
			}
			x.Lo += c.bytes
			sum = copied{sum.bytes + c.bytes, sum.hole || c.hole, sum.differed || c.differed}
			work.Reach(sum.bytes)
		}
	}
	return sum, nil
}
