package restorer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restore_plan.go, for a request with snapshots. Does: chooses the snapshots, plans each, and checks the
// project's quota. Goes to: snapshots_run.go.

// namedMax bounds the snapshots that a message names.
const namedMax = 10

// chooseSnapshots divides a volume's archived snapshots for a restore of the state after record last.
func chooseSnapshots(all []archive.Snapshot, last record.Seq, now time.Time) (chosen, later, expired []archive.Snapshot) {
	for _, s := range all {
		switch {
		case s.Name == writers.ConsistentSnapshot: // it belongs to the work of a standby
		case s.Number > last:
			later = append(later, s)
		case isExpired(s, now):
			expired = append(expired, s)
		default:
			chosen = append(chosen, s)
		}
	}
	return chosen, later, expired
}

func isExpired(s archive.Snapshot, now time.Time) bool {
	return !s.Held && !s.Expires.IsZero() && !s.Expires.After(now)
}

func snapshotNames(list []archive.Snapshot) (names []string) {
	for _, s := range list {
		names = append(names, s.Name)
	}
	return names
}

// planSnapshots adds the volume's snapshots to the plan of a restore, and to its report.
func (s *Service) planSnapshots(ctx context.Context, q *client.FromArchiveRequest, plan *planned, r *client.FromArchiveReport) error {
	last, err := plan.Last(ctx)
	if err != nil {
		return err
	}
	last = plan.moment(last)
	chosen, later, expired := chooseSnapshots(plan.from.Snapshots, max(last.Seq, plan.moment(plan.End).Seq), s.server.Wall())
	if q.To == "" && r.Baseless == "" && len(later) > 0 && !q.AcceptLoss {
		return errLacking(later, fmt.Errorf("the newest state that can be restored, number %d, is older", last.Seq))
	}
	lacking, err := s.planStages(ctx, q, plan, chosen)
	if err != nil {
		return err
	}
	with := &client.RestoredSnapshots{Names: []string{}, FirstSizeBytes: r.VolumeBytes}
	r.WithSnapshots = with
	r.Snapshots = snapshotNames(slices.Concat(expired, later))
	leaveOut := func(list []archive.Snapshot, why string) {
		if len(list) > 0 {
			with.Notes = append(with.Notes, fmt.Sprintf("these snapshots are left out, because %s: %s", why, units.Some(snapshotNames(list), namedMax)))
		}
	}
	leaveOut(later, "they are newer than the restored state")
	leaveOut(expired, "they have expired")
	leaveOut(lacking, "the archive cannot supply them")
	var doubted []string
	for _, stage := range plan.snapshotStages() {
		// The stage of a clone may read the origin's backups, whose numbers mean nothing in the clone's manifest.
		if stage.Manifest.Volume == plan.from.Volume && stage.Doubt(plan.from.Manifest) != "" {
			if stage.MayBeWrong(plan.from.Manifest) && !q.AcceptLoss {
				return errDiffers("snapshot "+stage.Snapshot.Name+": "+stage.Doubt(plan.from.Manifest), plan.from.Volume, q)
			}
			doubted = append(doubted, stage.Snapshot.Name)
		}
		with.Names = append(with.Names, stage.Snapshot.Name)
		with.FirstSizeBytes = min(with.FirstSizeBytes, stage.Snapshot.Size)
	}
	if len(doubted) > 0 {
		with.Notes = append(with.Notes, "these snapshots may hold wrong blocks: "+units.Some(doubted, namedMax))
	}
	if len(with.Names) == 0 {
		return nil
	}
	if plan.cost, err = plan.series.Cost(ctx); err != nil {
		return err
	}
	with.Bytes = plan.cost.Old
	r.ReadBytes = plan.cost.Read
	return checkSnapshotQuota(ctx, s.server.Directory().Metadata(), r.Volume, len(with.Names), s.server.Wall())
}

// planStages sets plan.series. If the request accepts a loss, it returns the snapshots that the archive cannot supply.
func (s *Service) planStages(ctx context.Context, q *client.FromArchiveRequest, plan *planned, chosen []archive.Snapshot) (lacking []archive.Snapshot, err error) {
	plain, key, err := s.server.OpenArchive(q.ArchivePlace)
	if err != nil {
		return nil, err
	}
	store := restore.NewSeriesStore(plain, key)
	defer store.EndPlanning()
	var why error
	for _, snapshot := range chosen {
		w := wanted{snapshot: snapshot.Name}
		own, err := w.plan(ctx, &archive.Archive{Store: store, Key: key, Volume: plan.from.Volume}, plan.from)
		if err == nil {
			plan.series, err = plan.series.With(ctx, own.Plan, snapshot)
		}
		if archive.IsDamage(err) || errors.Is(err, restore.ErrNoPoint) {
			lacking, why = append(lacking, snapshot), err
		} else if err != nil {
			return nil, fmt.Errorf("snapshot %s: %w", snapshot.Name, err)
		}
	}
	if why != nil && !q.AcceptLoss {
		return nil, errLacking(lacking, why)
	}
	plan.series, err = plan.series.With(ctx, plan.Plan, archive.Snapshot{})
	return lacking, err
}

func errLacking(list []archive.Snapshot, why error) error {
	return fmt.Errorf("%w: the snapshots %s cannot be restored: %v; add --accept-loss to restore the volume without them",
		replica.ErrRefused, units.Some(snapshotNames(list), namedMax), why)
}

// snapshotStages returns the stages that end with a snapshot.
func (p *planned) snapshotStages() restore.Series { return p.series[:max(0, len(p.series)-1)] }

// checkSnapshotQuota refuses early if the project of the volume name has no room for count snapshots. Those of an earlier
// run do not count twice. Each snapshot still needs its own grant.
func checkSnapshotQuota(ctx context.Context, t *directory.Metadata, name string, count int, now time.Time) error {
	p, _ := t.ProjectOfName(name)
	if p.Quota.Snapshots == 0 || quota.IsExempt(ctx, t, p) {
		return nil
	}
	others := slices.DeleteFunc(quota.Charged(t, p, now), func(v client.ProjectVolume) bool {
		return isNamedAfter(v.Name, strings.TrimSuffix(name, client.PartialSuffix))
	})
	use := client.QuotaUse{Quota: client.QuotaSnapshots, Limit: p.Quota.Snapshots, Used: quota.Total(others).Snapshots}
	if use.Used+int64(count) > use.Limit {
		return &directory.QuotaError{Project: p.Name, QuotaUse: use, Wanted: int64(count)}
	}
	return nil
}
