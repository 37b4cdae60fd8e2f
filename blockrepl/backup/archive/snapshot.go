package archive

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a named snapshot in a description. Does: plans its restore, from a base of its own or from the records
// before it. Goes to: restore.go.

// baseName returns the name of the snapshot's own base, which is stored among the volume's other bases. The name has
// the highest possible record number and time, so that release 0.3.0 never restores from the base, and prunes neither
// it nor its chunks.
func (s Snapshot) baseName() BaseName {
	return BaseName{At: record.Pos{Seq: math.MaxUint64, Sum: uint64(s.Number)}, From: record.Pos{Seq: math.MaxUint64 - 1, Sum: uint64(s.Time.UnixNano())}, Time: math.MaxInt64}
}

func (b BaseName) ofSnapshot() bool { return b.At.Seq == math.MaxUint64 }

// PlanSnapshot plans the restore of a snapshot from the volume's description. The header sum in the plan's End, and in
// the result of Restore, is zero if the snapshot has a base of its own.
func (a *Archive) PlanSnapshot(ctx context.Context, s Snapshot) (*Plan, error) {
	patient := a.withLongRetries()
	base, unusable := patient.Base(ctx, s.baseName())
	if unusable == nil {
		present, err := patient.restorable(ctx)
		if err != nil {
			return nil, err
		}
		unusable = present.missing(ctx, patient, base)
	}
	if unusable == nil {
		return patient.planBaseOnly(base, TimedPos{record.Pos{Seq: s.Number}, s.Time.UnixNano()}), nil
	}
	if !IsDamage(unusable) {
		return nil, unusable
	}
	// Use plan rather than planMoment, because a standby takes consistent snapshots in the middle of its fill, where
	// planMoment allows no state. checkSnapshot judges the plan instead.
	var p *Plan
	inv, err := patient.Inventory(ctx)
	if err == nil {
		p, err = patient.plan(ctx, inv, upTo(s.Number))
	} else {
		p, err = patient.planUnwritten(ctx, err)
	}
	switch {
	case err == nil && len(p.Manifest.Timelines) == 0: // the volume was never written
		p.Base.Size = s.Size
		return patient.planBaseOnly(p.Base, TimedPos{record.Pos{Seq: s.Number}, s.Time.UnixNano()}), nil
	case err == nil && p.Reaches(s.Number):
		return p, p.checkSnapshot(ctx, s)
	case err != nil && !IsDamage(err) && !errors.Is(err, ErrGap) && !errors.Is(err, ErrNoPoint):
		return nil, err
	case base != nil || !errors.Is(unusable, ErrMissing):
		return nil, fmt.Errorf("snapshot %s: %w", s.Name, unusable)
	}
	return nil, absent(fmt.Sprintf("the archive has neither a base (full backup) of snapshot %s nor the records up to its number, %d; `blockrepl backup list` shows what can be restored", s.Name, s.Number))
}

// planBaseOnly plans the restore of a base that needs no records.
func (a *Archive) planBaseOnly(b *Base, at TimedPos) *Plan {
	b.BaseName = BaseName{At: at.Pos, From: at.Pos, Time: at.Time}
	return &Plan{Manifest: &Manifest{Version: manifestVersion, Volume: a.Volume, Name: b.Name, Size: b.Size}, Base: b, End: at, a: a}
}

// planUnwritten plans the restore of a volume without a manifest, which is possible if it was never written. why is the
// error of reading the manifest.
func (a *Archive) planUnwritten(ctx context.Context, why error) (*Plan, error) {
	if !errors.Is(why, ErrMissing) {
		return nil, why
	}
	d, err := a.Description(ctx)
	if err != nil {
		return nil, err
	}
	if !d.Unwritten {
		return nil, fmt.Errorf("%w: volume %s has no base yet", ErrNoBase, d.Name)
	}
	return a.planBaseOnly(&Base{Name: d.Name, Size: d.Size}, TimedPos{record.Pos{Seq: d.Number}, d.Written.UnixNano()}), nil
}
