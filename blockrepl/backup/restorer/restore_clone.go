package restorer

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restore_plan.go. Does: plans the moments of a clone before its first write, which the backups of its origin
// hold. Goes to: restore.go, which presents the result as a state of the clone.

// plan plans the restore of the wanted moment from archive a. e is the catalog's entry for the volume of a.
func (w *wanted) plan(ctx context.Context, a *archive.Archive, e *inventory.Entry) (*planned, error) {
	same := e.SameAs
	if same == nil || same.Wrong || e.Continues != nil || w.sum != 0 {
		return w.planOwn(ctx, a, e)
	}
	shared, covered := w.sharedMoment(e)
	var unshared error
	if covered {
		shared.Plan, unshared = restore.PlanShared(ctx, a, same.Origin)
		if unshared == nil || e.Manifest == nil {
			return shared, unshared
		}
	}
	own, err := w.planOwn(ctx, a, e)
	switch {
	case !errors.Is(err, restore.ErrNoPoint) || w.snapshot != "":
		return own, err
	case covered:
		return nil, fmt.Errorf("%w; %w", err, unshared)
	case w.Seq == 0 && w.Time.IsZero() && !e.Unlisted:
		shared.outdated = true
		shared.Plan, err = restore.PlanShared(ctx, a, same.Origin)
		return shared, err
	}
	return nil, fmt.Errorf("%w; add --at %d for what the clone held before its first write, from %s on", err, same.Last, client.FormatTime(same.Since))
}

// sharedMoment returns the wanted moment of the clone e, without its Plan, and whether e.SameAs covers that moment.
func (w *wanted) sharedMoment(e *inventory.Entry) (_ *planned, covered bool) {
	same := e.SameAs
	at := &archive.TimedPos{Pos: record.Pos{Seq: same.Last}, Time: same.Until.UnixNano()}
	p := &planned{from: e, size: e.Size, snapshot: w.snapshot, ofClone: at}
	lasts := same.Lasts() && e.Manifest == nil
	switch {
	case w.snapshot != "":
		s, err := e.Snapshot(w.snapshot)
		at.Seq, at.Time, p.size = s.Number, s.Time.UnixNano(), s.Size
		return p, err == nil && same.Covers(s.Number)
	case w.Seq != 0:
		at.Seq = record.Seq(w.Seq)
		return p, same.Covers(at.Seq)
	case !w.Time.IsZero():
		at.Time = min(at.Time, w.Time.UnixNano())
		return p, !w.Time.Before(same.Since) && (lasts || !w.Time.After(same.Until))
	}
	return p, lasts
}

// moment translates a position of the plan into one of the archived volume p.from.
func (p *planned) moment(at archive.TimedPos) archive.TimedPos {
	if p.ofClone != nil {
		return *p.ofClone
	}
	return at
}
