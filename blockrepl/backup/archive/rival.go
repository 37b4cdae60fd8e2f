package archive

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore or an activation. Does: finds stored records that contradict the state that it gives. Goes to:
// a warning, because clients may have seen either history, and `backup wait` may have vouched for either.

// Rival returns the last log segment of a history that has another record than the one that leads to at, or nil.
// segments must ascend. It examines the tipsMax highest chains, and reads nothing if there is only one.
func (a *Archive) Rival(ctx context.Context, segments []LogSegment, at record.Pos) (*LogSegment, error) {
	ends := tips(segments, 0, math.MaxUint64, nil)
	if len(ends) < 2 || at.Sum == 0 {
		return nil, nil
	}
	chains := NewChains(segments)
	own := chains.To(at, 0)
	for _, end := range ends {
		longer, shorter := own, end.To
		if end.To.Seq >= at.Seq {
			longer, shorter = chains.To(end.To, at.Seq-1), at
		}
		if !spans(longer, shorter.Seq) { // a gap separates the two
			continue
		}
		switch same, err := a.Passes(ctx, longer, shorter); {
		case IsDamage(ColdAsLost(err)):
		case err != nil:
			return nil, err
		case !same:
			return &end, nil
		}
	}
	return nil, nil
}

// LivingRival is like Rival, but lists the log segments itself, and ignores the histories that the volume has abandoned
// according to h.
func (a *Archive) LivingRival(ctx context.Context, h *Manifest, at record.Pos) (*LogSegment, error) {
	segments, err := a.Segments(ctx, 0)
	if err != nil {
		return nil, err
	}
	rival, err := a.Rival(ctx, h.Living(segments), at)
	if rival == nil {
		return nil, err
	}
	// A server of 0.5.0 lists no abandonments, so only the epochs exclude the writes that a promotion gave up.
	living, err := a.inHistory(ctx, h, []LogSegment{*rival}, DeadEnds{})
	if !slices.Contains(living, *rival) {
		return nil, err
	}
	return rival, nil
}

// TwoHistories describes a result of Rival.
func TwoHistories(rival *LogSegment) string {
	return fmt.Sprintf("the archive has two histories of the volume, and this state lacks the writes of the other one, which ends with record number %d of %s",
		rival.To.Seq, FormatMoment(rival.Time))
}
