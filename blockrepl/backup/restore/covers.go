package restore

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// Comes from: a volume's named snapshots. Does: finds how each can be restored. Goes to: package uploader.

// Cover says how a snapshot can be restored.
type Cover int

// The values of Cover.
const (
	Uncovered Cover = iota
	ByRecords       // from an earlier base of the volume and the records after it, which pruning must then keep
	ByOwnBase
)

// Covers returns how each snapshot of list can be restored, as of the last Refresh. It checks that the store lists the
// objects needed for that. list must ascend.
func Covers(ctx context.Context, u *archive.Uploader, list []archive.Snapshot, breaks writers.Breaks) ([]Cover, error) {
	a := u.Archive
	covers := make([]Cover, len(list))
	own, err := a.WithOwnBase(ctx, list)
	if err != nil {
		return nil, err
	}
	inv := new(archive.Inventory)
	if inv.Present, err = a.StoredChunks(ctx); err != nil {
		return nil, err
	}
	for _, s := range own {
		base, err := a.Base(ctx, s.BaseName())
		if err == nil {
			err = inv.Present.Missing(ctx, a, base)
		}
		if err != nil && !archive.IsDamage(archive.ColdAsLost(err)) {
			return nil, err
		}
		if err == nil {
			covers[slices.Index(list, s)] = ByOwnBase
		}
	}
	oldest := slices.Index(covers, Uncovered)
	if oldest < 0 {
		return covers, nil
	}
	if inv.Bases, err = a.Bases(ctx); err != nil || len(inv.Bases) == 0 {
		return covers, err
	}
	for len(inv.Bases) > 1 && inv.Bases[1].At.Seq <= list[oldest].Number { // the older segments need not be listed
		inv.Bases = inv.Bases[1:]
	}
	segments, cold, err := a.ListSegments(ctx, inv.Bases[0].From.Seq)
	if err != nil {
		return nil, err
	}
	inv.Segments = slices.DeleteFunc(segments, func(p archive.LogSegment) bool { return cold[p] })
	chains := archive.NewChains(inv.Segments)
	for _, timeline := range u.Timelines() {
		if err := coverAlong(ctx, a, inv, chains.To(timeline.To.Pos, timeline.From.Seq), timeline, list, breaks, covers); err != nil {
			return nil, err
		}
	}
	return covers, nil
}

// coverAlong sets covers to ByRecords for the snapshots that can be restored from a base and the records of one
// timeline. One plan serves all snapshots after its base.
func coverAlong(ctx context.Context, a *archive.Archive, inv *archive.Inventory, chain []archive.LogSegment, timeline archive.Timeline, list []archive.Snapshot, breaks writers.Breaks, covers []Cover) error {
	var p *Plan
	for i, s := range slices.Backward(list) {
		if covers[i] != Uncovered || s.Number > timeline.To.Seq {
			continue
		}
		if p == nil || p.Base.At.Seq > s.Number {
			var err error
			if p, err = planAlong(ctx, a, inv, chain, timeline, inv.Bases, upTo(s.Number)); err != nil && !archive.IsDamage(archive.ColdAsLost(err)) {
				return err
			}
		}
		if p == nil {
			return nil
		}
		if !breaks.Between(p.Base.From.Seq, s.Number) { // the records do not mend a base from before a break
			covers[i] = ByRecords
		}
	}
	return nil
}
