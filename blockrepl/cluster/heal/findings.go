package heal

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a move that is about to start. Does: checks it against the differences that verify has found. Goes
// to: start.go and the plans of report.go.
//
// A new copy gets the master's bytes unchecked. A move could therefore spread damage, or remove the copy whose
// vote is needed to repair it.

// unsettled returns why no planned move may start, or "". A sole copy cannot be compared again, so its finding
// does not count.
func (o *observed) unsettled(ctx context.Context) string {
	r := &o.view.Config.Roster
	if r.Count(roster.Copy, roster.Async) < 2 {
		return ""
	}
	found, err := o.Findings(ctx, r)
	if len(found) > 0 {
		return fmt.Sprintf("verify found a difference on %s, which must be repaired first (blockrepl status %s)",
			roster.Names(slices.SortedFunc(maps.Keys(found), record.ServerID.Compare)), o.Name())
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// yieldIfOutvoted hands the volume to another copy if the local image is outvoted, so that healing copies from an
// intact one. It reports whether it did. After a tie the other copy may be the damaged one, so the master stays.
// If none takes over, a damaged copy is still better than a missing one.
func (h *Healer) yieldIfOutvoted(ctx context.Context, l *ledVolume) bool {
	if !l.view.Suspect {
		return false
	}
	found, _ := l.Findings(ctx, &l.view.Config.Roster) // the local one is always included
	others := slices.DeleteFunc(roster.IDs(l.view.Config.InSync), func(id record.ServerID) bool { return id == h.ID || id == l.decision.Move.From })
	return found[h.ID].Outvoted() && len(others) > 0 && h.handOverTo(ctx, l, others) == nil
}
