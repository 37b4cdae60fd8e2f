package uploader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the cluster's directory. Does: extends the object lock of a removed volume's last state and snapshots,
// for the time of the setting keep_removed, or else keep, after the removal. Goes to: retention.Retainer.
//
// Every server does so for all removed volumes, because their own servers may be gone. The servers begin at different
// times of each period, so that the first one does the work and the others find its notes.

// removedRetention is the state of the job that extends the retention of removed volumes. Only that job uses it.
type removedRetention struct {
	Cluster
	options *Options  // the settings for which the fields below are valid
	until   time.Time // the end of the retention in the period for which pending was filled
	pending map[record.VolumeID]*retention.Retainer
}

func (s *Service) addRemovedRetentionJob(runner *jobs.Runner) {
	r := &removedRetention{Cluster: s.cluster}
	runner.Add(jobs.Kind{Name: "extend the lock of removed volumes' backups", Routine: true, Every: describeEvery,
		Retry: backoff.Between(describeEvery, retainRetry), Warn: "the backups of a removed volume may lose their object lock"},
		func(ctx context.Context) error { return r.step(ctx, s.Options(), r.removedVolumes) })
}

func (r *removedRetention) removedVolumes() (ids []record.VolumeID) {
	metadata := r.Metadata()
	for _, v := range slices.Concat(metadata.Volumes(directory.Removed), metadata.Volumes(directory.Gone)) {
		ids = append(ids, v.ID)
	}
	return ids
}

// delayOf returns how long after the beginning of a period a server begins, which is in the period's first half.
func delayOf(server record.ServerID, period time.Duration) time.Duration {
	const steps = 1000
	return period / 2 / steps * time.Duration(crc32.ChecksumIEEE(server[:])%steps)
}

func (r *removedRetention) step(ctx context.Context, o *Options, removed func() []record.VolumeID) (err error) {
	if o == nil || o.Lock.For == 0 {
		return nil
	}
	until := o.Lock.Until(time.Now().Add(-delayOf(r.Self, o.Lock.Period())))
	if o != r.options || !until.Equal(r.until) {
		r.options = o
		r.until = until
		r.pending = map[record.VolumeID]*retention.Retainer{}
		for _, id := range removed() {
			r.pending[id] = &retention.Retainer{Retention: o.Lock}
		}
	}
	if len(r.pending) == 0 {
		return nil
	}
	stored, err := inventory.Stored(ctx, o.Store)
	if err != nil {
		return err
	}
	for _, id := range slices.SortedFunc(maps.Keys(r.pending), func(a, b record.VolumeID) int { return slices.Compare(a[:], b[:]) }) {
		var failed error
		if stored[id.String()] {
			failed = r.extend(ctx, o, id)
		}
		if failed != nil {
			err = cmp.Or(err, fmt.Errorf("volume %.8s: %w", id, failed))
		} else {
			delete(r.pending, id)
		}
	}
	return err
}

// extend extends the retention of one removed volume, unless the volume was removed longer ago than backups are kept.
func (r *removedRetention) extend(ctx context.Context, o *Options, id record.VolumeID) error {
	a := &archive.Archive{Store: o.Store, Key: o.Key, Volume: id}
	e, err := inventory.ReadEntry(ctx, a)
	if errors.Is(err, objstore.ErrMissing) { // the volume's backups were removed
		return nil
	}
	if err != nil {
		return err
	}
	removed := cmp.Or(r.RemovedAt(id), e.Removed, r.Wall())
	if kept := cmp.Or(o.Keep.Removed, o.Keep.Age); kept > 0 && r.Wall().Sub(removed) > kept {
		return nil
	}
	living := retention.Living{Snapshots: e.Snapshots, SameAs: e.SameAs}
	if e.Manifest != nil {
		overview, err := a.Overview(ctx)
		if err != nil {
			return err
		}
		for _, span := range overview.Spans { // the newest span comes last
			living.Base = &span.Bases[len(span.Bases)-1]
		}
	}
	has, err := r.pending[id].Extend(ctx, a, living, time.Now())
	if errors.Is(err, restore.ErrUnshared) { // the state has expired or is lost, and no retry brings it back
		err = nil
	}
	if err == nil && has.Mode != o.Lock.Mode {
		return errWeakMode
	}
	return err
}
