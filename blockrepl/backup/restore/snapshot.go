package restore

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a named snapshot in a description. Does: plans its restore, from a base of its own or from the records
// before it. Goes to: restore.go.

// PlanSnapshot plans the restore of a snapshot from the volume's description. The header sum in the plan's End, and in
// the result of Restore, is zero if the snapshot has a base of its own.
func PlanSnapshot(ctx context.Context, a *archive.Archive, s archive.Snapshot) (*Plan, error) {
	patient := a.WithLongRetries()
	base, unusable := patient.Base(ctx, s.BaseName())
	if unusable == nil {
		present, err := patient.RestorableChunks(ctx)
		if err != nil {
			return nil, err
		}
		unusable = present.Missing(ctx, patient, base)
	}
	if unusable == nil {
		return PlanBaseOnly(patient, base, archive.TimedPos{Pos: record.Pos{Seq: s.Number}, Time: s.Time.UnixNano()}), nil
	}
	if !archive.IsDamage(unusable) {
		return nil, unusable
	}
	// Use plan rather than planMoment, because a standby takes consistent snapshots in the middle of its fill, where
	// planMoment allows no state. checkSnapshot judges the plan instead.
	var p *Plan
	inv, err := patient.Inventory(ctx)
	if err == nil {
		p, err = planListed(ctx, patient, inv, upTo(s.Number))
	} else {
		p, err = planUnwritten(ctx, patient, err)
	}
	switch {
	case err == nil && len(p.Manifest.Timelines) == 0: // the volume was never written
		p.Base.Size = s.Size
		return PlanBaseOnly(patient, p.Base, archive.TimedPos{Pos: record.Pos{Seq: s.Number}, Time: s.Time.UnixNano()}), nil
	case err == nil && p.Reaches(s.Number):
		return p, p.checkSnapshot(ctx, s)
	case err != nil && !archive.IsDamage(err) && !errors.Is(err, ErrGap) && !errors.Is(err, ErrNoPoint):
		return nil, err
	case base != nil || !errors.Is(unusable, objstore.ErrMissing):
		return nil, fmt.Errorf("snapshot %s: %w", s.Name, unusable)
	}
	return nil, objstore.Absent(fmt.Sprintf("the archive has neither a base (full backup) of snapshot %s nor the records up to its number, %d; `%v` shows what can be restored",
		s.Name, s.Number, finding.Run("backup list")))
}

// PlanBaseOnly plans the restore of a base that needs no records.
func PlanBaseOnly(a *archive.Archive, b *archive.Base, at archive.TimedPos) *Plan {
	b.BaseName = archive.BaseName{At: at.Pos, From: at.Pos, Time: at.Time}
	return &Plan{Manifest: &archive.Manifest{Version: archive.ManifestVersion, Volume: a.Volume, Name: b.Name, Size: b.Size}, Base: b, End: at, Archive: a}
}

// planUnwritten plans the restore of a volume without a manifest, which is possible if it was never written. why is the
// error of reading the manifest.
func planUnwritten(ctx context.Context, a *archive.Archive, why error) (*Plan, error) {
	if !errors.Is(why, objstore.ErrMissing) {
		return nil, why
	}
	d, err := a.Description(ctx)
	if err != nil {
		return nil, err
	}
	if !d.Unwritten {
		return nil, fmt.Errorf("%w: volume %s has no base yet", ErrNoBase, d.Name)
	}
	return PlanBaseOnly(a, &archive.Base{Name: d.Name, Size: d.Size}, archive.TimedPos{Pos: record.Pos{Seq: d.Number}, Time: d.Written.UnixNano()}), nil
}
