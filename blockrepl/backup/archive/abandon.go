package archive

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: branch.go, which lists the branches that a volume has left. Does: finds the objects and states that lie on
// those branches. Goes to: the readers, which ignore those objects, and the standbys.
//
// The epochs cannot exclude those objects, because servers that were put back in time continue in the same epoch as the
// history that they have forgotten, or in a lower one. Nor can the objects be deleted, because they may be locked.

// Abandonments lists positions that have dropped out of the volume's history, in the order of their discovery: the end
// of each abandoned chain of log segments, each base on such a chain, and the first record of each abandoned epoch.
type Abandonments []TimedPos

// abandonmentsMax bounds the Abandonments of a manifest. Beyond it the oldest are dropped.
const abandonmentsMax = 1024

// Has reports whether a position is listed.
func (l Abandonments) Has(at record.Pos) bool {
	return slices.ContainsFunc(l, func(p TimedPos) bool { return p.Pos == at })
}

// MayInclude reports whether an abandoned record may have the number seq.
func (l Abandonments) MayInclude(seq record.Seq) bool {
	return slices.ContainsFunc(l, func(p TimedPos) bool { return seq <= p.Seq })
}

func (l Abandonments) with(at TimedPos) Abandonments {
	if l.Has(at.Pos) {
		return l
	}
	return append(slices.Clip(l[max(0, len(l)+1-abandonmentsMax):]), at)
}

// deadEnds returns the positions from which the ascending log segments lead only to abandoned records.
func (h *Manifest) deadEnds(segments []LogSegment) map[record.Pos]bool {
	if len(h.Abandonments) == 0 {
		return nil
	}
	dead := map[record.Pos]bool{}
	for _, p := range h.Abandonments {
		dead[p.Pos] = true
	}
	for _, l := range h.Timelines {
		dead[l.To.Pos] = false
	}
	for _, p := range slices.Backward(segments) {
		if _, judged := dead[p.From]; !judged || !dead[p.To] {
			dead[p.From] = dead[p.To]
		}
	}
	return dead
}

// Living returns the ascending log segments without the abandoned ones.
func (h *Manifest) Living(segments []LogSegment) []LogSegment {
	dead := h.deadEnds(segments)
	if dead == nil {
		return segments
	}
	return slices.DeleteFunc(slices.Clone(segments), func(p LogSegment) bool { return dead[p.To] })
}

// ErrUnplaced means that the archive cannot show on which branch a state lies.
var ErrUnplaced = errors.New("the source has abandoned a branch that reached this state's number, and the archive lacks the records that would show whether this state lies on it")

// HasAbandoned reports whether the volume has abandoned a standby's state m, or returns ErrUnplaced. It makes no request
// unless h lists an abandoned record that far on.
func (a *Archive) HasAbandoned(ctx context.Context, h *Manifest, m writers.Moment) (bool, error) {
	at := PositionOf(m)
	// The epoch of record 1 is exempt, because accepting an image alters that entry (epochs.Unlike).
	begunAgain := func(e Epoch) bool {
		return e.Epoch == at.Epoch && e.First > 1 && at.EpochSum != 0 && e.Sum != at.EpochSum
	}
	if slices.ContainsFunc(h.Epochs, begunAgain) {
		return true, nil
	}
	if at.Sum == 0 || !h.Abandonments.MayInclude(at.Seq) {
		return false, nil
	}
	segments, err := a.Segments(ctx, at.Seq-1)
	if err != nil {
		return false, err
	}
	h = h.clone()
	chains := NewChains(segments)
	if err := a.ExtendTimelines(ctx, h, segments, chains, DeadEnds{}); err != nil {
		return false, err
	}
	for _, l := range h.Timelines {
		if l.To.Seq == at.Seq {
			return l.To.Pos != at.Pos, nil
		}
		if chain := chains.To(l.To.Pos, at.Seq); spans(chain, at.Seq) {
			descends, err := a.descends(ctx, chain, at.Pos, nil)
			return !descends && err == nil, err
		}
	}
	for _, end := range h.Abandonments {
		if leads, err := a.connects(ctx, chains, at.Pos, end.Pos); leads || err != nil {
			return leads, err
		}
	}
	if h.Abandoned(at.Epoch, at.Seq) || h.hasAbandonedEpoch(at.EpochSum) {
		return true, nil
	}
	if len(h.Timelines) > 0 && h.End().Seq < at.Seq { // the store may instead have lost the newest records
		return false, ErrUnplaced
	}
	return false, nil
}

// hasAbandonedEpoch reports whether the volume has abandoned the whole epoch whose first record has this checksum. That
// needs neither records nor clocks. An epoch that h merely lacks is no evidence, because h may be an old version.
func (h *Manifest) hasAbandonedEpoch(sum uint64) bool {
	return sum != 0 && !beginsEpoch(h.Epochs, sum) && slices.ContainsFunc(h.Abandonments, func(p TimedPos) bool { return p.Sum == sum })
}

func beginsEpoch(list []Epoch, sum uint64) bool {
	return slices.ContainsFunc(list, func(e Epoch) bool { return e.Sum == sum })
}

// abandonEpochs lists the archived epochs that began after record common and are not among the journal's, own. It
// spares those before own, which the journal may have pruned.
func (h *Manifest) abandonEpochs(own []Epoch, common record.Seq) {
	for _, e := range h.Epochs {
		if len(own) > 0 && own[0].Epoch.Less(e.Epoch) && e.First > max(common, 1) && e.First <= h.End().Seq && !beginsEpoch(own, e.Sum) {
			h.Abandonments = h.Abandonments.with(TimedPos{Pos: record.Pos{Seq: e.First, Sum: e.Sum}})
		}
	}
}

// AbandonedEnds returns the last log segment of each abandoned branch. segments must ascend.
func (h *Manifest) AbandonedEnds(segments []LogSegment) []LogSegment {
	dead := h.deadEnds(segments)
	return chainEnds(slices.DeleteFunc(slices.Clone(segments), func(p LogSegment) bool { return !dead[p.To] }))
}

// SplitOf returns the number of the record after which the ascending log segments that lead to end belong only to
// abandoned branches. It returns false if no abandoned segment ends there.
func (h *Manifest) SplitOf(segments []LogSegment, end record.Pos) (record.Seq, bool) {
	dead := h.deadEnds(segments)
	for _, p := range NewChains(segments).To(end, 0) {
		if dead[p.To] {
			return p.From.Seq, true
		}
	}
	return 0, false
}
