package archive

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore, an activation, `backup wait`, the proof and the sender. Does: finds the branches of a volume's
// records, by their checksums alone. Goes to: a refusal that lists them, and branch.go, which settles a fork.

// Fork is the error of an archive that has several branches of a volume, none of which is abandoned.
type Fork struct {
	Volume record.VolumeID
	Ends   []TimedPos // of the branches; the manifest follows the first
	Shared TimedPos   // all branches have the records up to here; zero if none is known to be shared
}

func (f *Fork) Error() string {
	var list []string
	for _, end := range f.Ends {
		list = append(list, fmt.Sprintf("for the one that ends at %s: %v", FormatMoment(end.Time), RestoreBranch(f.Volume, end.Pos)))
	}
	return fmt.Sprintf("the archive has %d branches of the volume, as after a split brain, or if servers were copied or put back in time; %s",
		len(f.Ends), strings.Join(list, "; "))
}

// RestoreBranch returns the command that restores the branch of a volume that ends at a position.
func RestoreBranch(volume record.VolumeID, end record.Pos) string {
	return finding.Run("backup restore", "NEW", "--source", volume.String(), "--at", end.String()).Text
}

// ParsePosition reads a position in the form NUMBER/CHECKSUM, as RestoreBranch prints it.
func ParsePosition(text string) (at record.Pos, ok bool) {
	_, err := fmt.Sscanf(text, "%d/%x", &at.Seq, &at.Sum)
	return at, err == nil && at.Seq != 0 && at.Sum != 0 && at.String() == text
}

// FindFork reads the archive as a restore does, and returns its fork, or nil.
func (a *Archive) FindFork(ctx context.Context) (*Fork, error) {
	inv, err := a.withoutCold().Inventory(ctx)
	if err != nil {
		return nil, err
	}
	return a.ForkIn(ctx, inv.Manifest, inv.Segments)
}

// ForkIn returns the fork between the timelines of h and the ascending log segments, or nil. It reads nothing if all
// segments lie on the timelines.
func (a *Archive) ForkIn(ctx context.Context, h *Manifest, segments []LogSegment) (*Fork, error) {
	a = a.withoutCold()
	chains := NewChains(segments)
	var others []LogSegment
	for _, end := range chainEnds(h.Living(segments)) {
		differs, err := a.contradicts(ctx, h, chains, end.To)
		if differs && err == nil && !h.Forked {
			differs, err = a.mayLive(ctx, h, end)
		}
		if err != nil && !IsDamage(err) {
			return nil, err
		} else if differs && err == nil {
			others = append(others, end)
		}
	}
	if len(others) == 0 {
		return nil, nil
	}
	f := &Fork{Volume: a.Volume, Ends: []TimedPos{h.End()}, Shared: h.End()}
	for _, end := range others {
		f.Ends = append(f.Ends, TimedPos{end.To, end.Time})
		if shared := lastCommon(h, chains, end.To); shared.Seq < f.Shared.Seq {
			f.Shared = shared
		}
	}
	return f, nil
}

// mayLive reports whether a branch that h does not list as abandoned is more than what a promotion gave up before h.Listed.
func (a *Archive) mayLive(ctx context.Context, h *Manifest, end LogSegment) (bool, error) {
	recs, err := a.Records(ctx, end)
	if err != nil {
		return false, err
	}
	last := recs[len(recs)-1]
	return !h.Listed.IsZero() && !last.Epoch.Less(h.Listed) || h.InHistory(last) || h.newer(last), nil
}

// chainEnds returns the ascending log segments that no other continues, highest first.
func chainEnds(segments []LogSegment) (ends []LogSegment) {
	passed := map[record.Pos]bool{}
	for _, p := range slices.Backward(segments) {
		if !passed[p.To] {
			ends = append(ends, p)
		}
		passed[p.From], passed[p.To] = true, true
	}
	return ends
}

// contradicts reports whether the chain that leads to end has another record than a timeline of h under the same number.
func (a *Archive) contradicts(ctx context.Context, h *Manifest, chains Chains, end record.Pos) (bool, error) {
	if h.Abandonments.Has(end) {
		return false, nil
	}
	for _, l := range slices.Backward(h.Timelines) {
		if l.To.Pos == end { // no later timeline contradicts this one
			break
		}
		longer, shorter := end, l.To.Pos
		if longer.Seq < shorter.Seq {
			longer, shorter = shorter, longer
		}
		if chain := chains.To(longer, max(shorter.Seq, 1)-1); spans(chain, shorter.Seq) {
			same, err := a.Passes(ctx, chain, shorter)
			return !same, err
		}
	}
	return false, nil
}

// lastCommon returns the last end of a log segment, or start of a timeline, that the chain to end shares with the newest
// timeline of h. It returns zero if there is none.
func lastCommon(h *Manifest, chains Chains, end record.Pos) (last TimedPos) {
	start := h.Timelines[len(h.Timelines)-1].From
	passed := map[record.Pos]bool{}
	for _, p := range chains.To(h.End().Pos, 0) {
		passed[p.To] = true
	}
	for _, p := range chains.To(end, 0) {
		if passed[p.To] {
			last = TimedPos{p.To, p.Time}
		} else if p.From == start.Pos {
			last = start
		}
	}
	return last
}
