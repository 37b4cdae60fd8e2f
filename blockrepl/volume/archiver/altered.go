package archiver

import (
	"context"
	"iter"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: snapshots.go and proof_snapshots.go. Does: protects the backups of the snapshots that an accepted image may
// have altered, because a snapshot shares its unchanged blocks with the image. Goes to: the snapshot's own base, which
// is made from its earlier backup, and the status.

// mayBeAltered reports whether the operator may have accepted a changed image since s was taken.
func (a *Archiver) mayBeAltered(s archive.Snapshot) bool { return s.Number < a.v.LastLoss() }

// keepBackup reports the difference d of such a snapshot, without asking for a repair.
func (a *Archiver) keepBackup(ctx context.Context, d client.Difference) {
	d.Kept = true
	a.changeProof(ctx, func(p *archive.Proof) {
		others := slices.DeleteFunc(slices.Clone(p.Differences), func(old client.Difference) bool { return old.Snapshot == d.Snapshot })
		p.Differences = archive.WithDifference(others, d)
	})
}

// isKept reports whether keepBackup has reported s.
func isKept(p *archive.Proof, s archive.Snapshot) bool {
	return slices.ContainsFunc(p.Differences, func(d client.Difference) bool { return d.Kept && d.Number == uint64(s.Number) })
}

// openBackup opens what a restore of s would give. It needs no pin, because pruning waits for the snapshot's own base.
func (a *Archiver) openBackup(ctx context.Context, s archive.Snapshot) (*backupSource, error) {
	plan, err := a.archive().PlanSnapshot(ctx, s)
	if err != nil {
		return nil, err
	}
	view, err := plan.OpenAlone(ctx)
	if err != nil {
		return nil, err
	}
	view.Grow(s.Size)
	return &backupSource{view, s.Size}, nil
}

// backupSource adapts the backup of a snapshot to archive.Source.
type backupSource struct {
	*archive.View
	size int64
}

func (s *backupSource) Size() int64 { return s.size }

func (s *backupSource) Data(ctx context.Context, within record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) {
		for left := (record.Extent{Lo: within.Lo, Hi: min(within.Hi, s.size)}); left.Lo < left.Hi; {
			list, end, err := s.View.Data(ctx, left, changesPage)
			if err != nil {
				yield(record.Extent{}, err)
				return
			}
			for _, x := range list {
				if !yield(x, nil) {
					return
				}
			}
			left.Lo = end
		}
	}
}

func (s *backupSource) ReadRanges(ctx context.Context, ranges []archive.Range) error {
	return readRanges(ctx, ranges, s.ReadAt)
}
