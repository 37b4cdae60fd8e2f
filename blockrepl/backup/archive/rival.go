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

// Rivals returns the last log segment of each history that has another record than the one that leads to at.
// segments must ascend. It examines the tipsMax highest chains, and reads nothing if there is only one.
func (a *Archive) Rivals(ctx context.Context, segments []LogSegment, at record.Pos) (rivals []LogSegment, _ error) {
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
			rivals = append(rivals, end)
		}
	}
	return rivals, nil
}

// AbandonedEnds returns the last log segment of each abandoned history. segments must ascend.
func (h *Manifest) AbandonedEnds(segments []LogSegment) []LogSegment {
	dead := h.deadEnds(segments)
	return tips(slices.DeleteFunc(slices.Clone(segments), func(p LogSegment) bool { return !dead[p.To] }), 0, math.MaxUint64, nil)
}

// SplitOf returns the number of the record after which the ascending log segments that lead to end belong only to
// abandoned histories. It returns false if no abandoned segment ends there.
func (h *Manifest) SplitOf(segments []LogSegment, end record.Pos) (record.Seq, bool) {
	dead := h.deadEnds(segments)
	for _, p := range NewChains(segments).To(end, 0) {
		if dead[p.To] {
			return p.From.Seq, true
		}
	}
	return 0, false
}

// LivingRival lists the log segments, and returns one of the Rivals that the volume has not abandoned according to h,
// or nil.
func (a *Archive) LivingRival(ctx context.Context, h *Manifest, at record.Pos) (*LogSegment, error) {
	segments, err := a.Segments(ctx, 0)
	if err != nil {
		return nil, err
	}
	rivals, err := a.Rivals(ctx, h.Living(segments), at)
	if err != nil {
		return nil, err
	}
	// A server of 0.5.0 lists no abandonments, so only the epochs exclude the writes that a promotion gave up.
	living, err := a.inHistory(ctx, h, rivals, DeadEnds{})
	if len(living) == 0 {
		return nil, err
	}
	return &living[0], nil
}

// TwoHistories describes one of the Rivals, with the options that restore it.
func (a *Archive) TwoHistories(rival *LogSegment) string {
	return fmt.Sprintf("the archive has two histories of the volume, and this state lacks the writes of the other one, which ends at %s; to get that one, give `blockrepl backup restore NEW` the options --source %s --at %v",
		FormatMoment(rival.Time), a.Volume, rival.To)
}

// ParsePosition reads a position in the form NUMBER/CHECKSUM, as TwoHistories prints it.
func ParsePosition(text string) (at record.Pos, ok bool) {
	_, err := fmt.Sscanf(text, "%d/%x", &at.Seq, &at.Sum)
	return at, err == nil && at.Seq != 0 && at.Sum != 0 && at.String() == text
}
