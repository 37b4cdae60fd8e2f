package uploader

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: the cluster's directory, if the archive has the setting keep_removed. Does: deletes the backups of the
// volumes that this cluster removed that long ago. Goes to: retention.Expiry, and the status.
//
// Every server does so for all removed volumes, because their own servers may be gone. The volume's lock in the archive
// keeps the servers apart.

// expireEvery is the longest interval between two searches for removed volumes whose backups have expired.
const expireEvery = time.Hour

// removedExpiry is the state of the job that deletes the backups of removed volumes. Only that job uses it.
type removedExpiry struct {
	*Service
	options *Options // the settings for which the fields below are valid
	expiry  retention.Expiry
	due     time.Time
}

func (s *Service) addRemovedExpiryJob(runner *jobs.Runner) {
	r := &removedExpiry{Service: s}
	runner.Add(jobs.Kind{Name: "expire removed volumes' backups", Routine: true, Every: describeEvery,
		Retry: backoff.Between(describeEvery, baseRetry), Warn: "the expired backups of removed volumes stay in the archive"}, r.step)
}

// HeldRemovals returns the removed volumes whose backups have expired, but stay in the archive.
func (s *Service) HeldRemovals() []client.HeldBackups {
	if held := s.heldRemovals.Load(); held != nil {
		return *held
	}
	return nil
}

func (r *removedExpiry) step(ctx context.Context) error {
	o := r.Options()
	needed := r.needed.Load()
	if o == nil || o.Keep.Removed == 0 || needed == nil {
		r.heldRemovals.Store(nil)
		return nil
	}
	if o != r.options {
		r.options = o
		r.due = time.Time{}
		// A door only reports, because its keys may be allowed only to read.
		r.expiry = retention.Expiry{Keep: o.Keep, Catalog: inventory.NewCatalogReader(archive.NewHeartbeats(), inventory.EntryKept), DryRun: o.Keep.Elsewhere || r.cluster.Door}
		r.expiry.Keep.Needed = *needed
	}
	if time.Now().Before(r.due) {
		return nil
	}
	stamps, err := inventory.DescriptionStamps(ctx, o.Store)
	if err != nil {
		return err
	}
	var held []client.HeldBackups
	metadata := r.metadata()
	for _, v := range slices.Concat(metadata.Volumes(directory.Removed), metadata.Volumes(directory.Gone)) {
		if r.Options() != o || !o.Keep.MayHaveExpired(stamps[v.ID.String()], r.cluster.Wall()) {
			continue
		}
		if holds := r.expire(ctx, &v); len(holds) > 0 {
			held = append(held, client.HeldBackups{Volume: v.Name, UUID: v.ID.String(), Checked: r.cluster.Wall().UTC(), Holds: holds})
		}
	}
	r.heldRemovals.Store(&held)
	r.due = time.Now().Add(min(o.Keep.Removed/4, expireEvery))
	return nil
}

// expire deletes the backups of one removed volume if they have expired, or returns what prevents that.
func (r *removedExpiry) expire(ctx context.Context, v *directory.Volume) []client.ArchiveHold {
	if now, _ := r.metadata().Volume(v.ID); now.State == directory.Living { // it was undeleted during this search
		return nil
	}
	u, err := r.expiry.Expire(ctx, &archive.Archive{Store: r.options.Store, Key: r.options.Key, Volume: v.ID}, r.cluster.Wall())
	if u.Objects > 0 && !r.expiry.DryRun {
		r.Recount(v.ID)
	}
	needed, isNeeded := errors.AsType[*retention.NeededError](err)
	switch {
	case err == nil && r.options.Keep.Elsewhere:
		return []client.ArchiveHold{{Reason: "the servers delete no backups", Next: "add --keep-removed to your daily `blockrepl backup prune`"}}
	case err == nil && !r.expiry.DryRun:
		r.cluster.Logger.Info("the backups of a removed volume have expired, and are deleted", "volume", v.Name, "uuid", v.ID.String(), "bytes", u.Bytes)
	case isNeeded:
		return needed.Holds
	case err == nil, errors.Is(err, retention.ErrNotExpired):
	case errors.Is(err, archive.ErrLocked), errors.Is(err, objstore.ErrMissing): // another server is faster
	default:
		return []client.ArchiveHold{unknownHold(err)}
	}
	return nil
}

// unknownHold reports an error that keeps expired backups in the archive.
func unknownHold(err error) client.ArchiveHold {
	return client.ArchiveHold{Reason: err.Error(), Next: "remove that cause, and the servers try again by themselves; see " + finding.Run("backup list").Text}
}
