package heal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a move that is about to start. Does: delays it while a scrub (verify) has found differences between the
// copies. Goes to: start.go and the plans of report.go.
//
// Where the copies disagree or have no checksums, a move could spread damage, or remove the copy whose vote is needed
// to repair it.

// unsettled returns why no drain or balance of the volume may start, or "": a scrub has found a difference, or the
// findings cannot be read. A finding on a volume with one copy does not count, because no later comparison could clear
// it.
func (o *observed) unsettled(ctx context.Context) string {
	r := &o.status.Config.Roster
	if r.Count(roster.Copy, roster.Async) < 2 {
		return ""
	}
	found, err := o.Findings(ctx, r)
	if len(found) > 0 {
		return fmt.Sprintf("verify found a difference on %s, which must be repaired first (%v)",
			roster.Names(slices.SortedFunc(maps.Keys(found), record.ServerID.Compare)), finding.Run("status", o.Name()))
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// errVetting delays a move until a scrub has compared the blocks that have no checksum, while the leaving copy can
// still take part in the comparison.
var errVetting error = vetting{}

type vetting struct{}

func (vetting) Error() string {
	return "the copies are being compared first, because some blocks have no checksum yet"
}
func (vetting) Unwrap() error { return placement.ErrBusy }

// mayPlan returns why a healthy member cannot be replaced yet, or nil.
func (o *observed) mayPlan(ctx context.Context) error {
	if why := o.unsettled(ctx); why != "" {
		return errors.New(why)
	}
	if !o.Vetted() {
		return errVetting
	}
	return nil
}
