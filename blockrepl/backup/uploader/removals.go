package uploader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the cluster's directory. Does: notes in the archive that a volume was removed, or undeleted. Every server
// does so for all volumes, because no server sends a removed volume, and its own servers may be gone. Goes to: the
// volumes' descriptions in the archive.

// Cluster is the part of a server that the Service needs.
type Cluster struct {
	Name        string
	Door        bool // this server holds no volumes
	Logger      *slog.Logger
	Self        record.ServerID
	Incarnation record.Incarnation
	// AskToPin calls Service.ServePin on other servers, until one succeeds.
	AskToPin func(context.Context, PinRequest) error
	// AskProgress calls Service.Progress on another server. It has a short timeout.
	AskProgress func(ctx context.Context, server record.ServerID, q ProgressRequest) (Progress, error)
	Metadata    func() *directory.Metadata
	// Publish adds entries to the directory, without waiting.
	Publish func(...directory.Entry) error
	// RemovedAt returns when a volume was removed, or zero if this server does not know.
	RemovedAt func(record.VolumeID) time.Time
	Wall      func() time.Time
}

// removalsAgain is how often all removals are checked again, in case the store has lost a description.
const removalsAgain = 24 * time.Hour

// removals is the state of the job that notes removed volumes in the archive. Only that job uses it.
type removals struct {
	Cluster
	service  *Service
	options  *Options            // the archive's settings for which notes is valid
	metadata *directory.Metadata // the directory's version at the last step that left nothing to do
	began    time.Time           // when notes was last reset
	notes    map[record.VolumeID]*removalNote
}

// removalNote tracks how far one removal or undeletion of a volume has been noted in the archive. The description is
// checked twice, because a listing may lag, and because a description that was sent before the removal may arrive after
// it.
type removalNote struct {
	change uint64
	seen   time.Time
	due    time.Time // when to check the description next; zero after the second check
	noted  bool      // a reader of the archive no longer finds the state from before the change
}

// follow connects the Service to the cluster, and adds the jobs that the server's volumes share.
func (s *Service) follow(runner *jobs.Runner, c Cluster) {
	s.metadata = c.Metadata
	s.cluster = c
	s.addSharedJobs(runner)
	s.addRemovedRetentionJob(runner)
	s.addRemovedExpiryJob(runner)
	s.addCountJob(runner)
	r := &removals{Cluster: c, service: s}
	s.removalsJob = runner.Add(jobs.Kind{Name: "note removals in the archive", Routine: true, Every: describeEvery, Retry: backoff.Between(describeEvery, describeRetry),
		Warn: "the archive may still list a removed volume as existing, because the removal could not be noted there"}, r.step)
}

func (r *removals) step(ctx context.Context) error {
	o := r.service.Options()
	metadata := r.Metadata()
	now := time.Now()
	if o != r.options || now.Sub(r.began) >= removalsAgain {
		r.options = o
		r.metadata = nil
		r.began = now
		r.notes = map[record.VolumeID]*removalNote{}
	}
	if o == nil || metadata == r.metadata {
		return nil
	}
	due, waiting := r.findDue(metadata, now)
	if !waiting {
		r.metadata = metadata
	}
	if len(due) == 0 {
		return nil
	}
	defer r.publish()
	stored, err := inventory.Stored(ctx, o.Store)
	if err != nil {
		return err
	}
	stamps := sync.OnceValues(func() (map[string]inventory.Stamp, error) { return inventory.DescriptionStamps(ctx, o.Store) })
	for _, v := range due {
		var failed error
		if stored[v.ID.String()] {
			failed = r.note(ctx, &archive.Archive{Store: o.Store, Key: o.Key, Volume: v.ID}, metadata, &v)
		}
		n := r.notes[v.ID]
		if errors.Is(failed, objstore.ErrCold) || errors.Is(failed, archive.ErrKey) {
			failed = r.checkUnreadable(&v, stamps, failed)
		}
		n.noted = n.noted || failed == nil
		switch {
		case failed != nil:
			err = cmp.Or(err, failed)
		case n.due.Equal(n.seen):
			n.due = now.Add(2 * listingLag)
		default:
			n.due = time.Time{}
		}
	}
	return err
}

// checkUnreadable returns nil if a description that is in cold storage, or has an earlier key, was stored after its volume
// was removed. That is the normal state of a volume that was removed long ago.
func (r *removals) checkUnreadable(v *directory.Volume, list func() (map[string]inventory.Stamp, error), unread error) error {
	removed := r.RemovedAt(v.ID)
	for _, e := range v.Terms {
		if e.Cause == terms.Removed && e.Time.After(removed) {
			removed = e.Time
		}
	}
	stamps, err := list()
	if err != nil || v.State != directory.Living && !removed.IsZero() && stamps[v.ID.String()].IsAfter(removed) {
		return err
	}
	return fmt.Errorf("the description of volume %.8s cannot be updated: %w", v.ID, unread)
}

// notedRemovals says which change of each removed volume the archive with these options has. It is immutable.
type notedRemovals struct {
	options *Options
	changes map[record.VolumeID]uint64
}

func (r *removals) publish() {
	noted := &notedRemovals{r.options, map[record.VolumeID]uint64{}}
	for id, n := range r.notes {
		if n.noted {
			noted.changes[id] = n.change
		}
	}
	r.service.notedRemovals.Store(noted)
}

// PendingRemovals returns the removed volumes that the archive may still list as existing, and has their removals noted
// soon. obstacle is the error of the last attempt, or nil.
func (s *Service) PendingRemovals() (pending []directory.Volume, obstacle error) {
	o := s.Options()
	if o == nil {
		return nil, nil
	}
	metadata := s.metadata()
	noted := cmp.Or(s.notedRemovals.Load(), &notedRemovals{})
	for _, v := range slices.Concat(metadata.Volumes(directory.Removed), metadata.Volumes(directory.Gone)) {
		if change, ok := noted.changes[v.ID]; !ok || change != v.Change || noted.options != o {
			pending = append(pending, v)
		}
	}
	obstacle = s.removalsJob.State().Err
	if len(pending) > 0 && obstacle == nil {
		s.removalsJob.Wake()
	}
	return pending, obstacle
}

// findDue returns the removed or undeleted volumes whose descriptions must be checked now. waiting reports whether any
// check is outstanding.
func (r *removals) findDue(metadata *directory.Metadata, now time.Time) (due []directory.Volume, waiting bool) {
	undeleted := slices.DeleteFunc(metadata.Volumes(directory.Living), func(v directory.Volume) bool { return v.Removal == 0 && r.notes[v.ID] == nil })
	for _, v := range slices.Concat(metadata.Volumes(directory.Removed), metadata.Volumes(directory.Gone), undeleted) {
		n := r.notes[v.ID]
		if n == nil || n.change != v.Change {
			n = &removalNote{change: v.Change, seen: now, due: now}
			r.notes[v.ID] = n
		}
		if !n.due.IsZero() && !now.Before(n.due) {
			due = append(due, v)
		}
		waiting = waiting || !n.due.IsZero()
	}
	return due, waiting
}

// note updates a volume's description in the archive to say whether the volume is removed, according to its directory
// entry v. If only release 0.3.0 has archived the volume, note stores its first description.
func (r *removals) note(ctx context.Context, a *archive.Archive, metadata *directory.Metadata, v *directory.Volume) error {
	e, err := inventory.ReadEntry(ctx, a)
	if errors.Is(err, objstore.ErrCold) { // the description is enough, if only the manifest is cold
		if d, unread := a.Description(ctx); unread == nil {
			e, err = &inventory.Entry{Description: *d}, nil
		} else if !errors.Is(unread, objstore.ErrMissing) {
			err = unread
		}
	}
	if errors.Is(err, objstore.ErrMissing) { // the volume's backups were removed
		return nil
	}
	if err != nil {
		return err
	}
	_, err = a.Describe(ctx, func(stored *archive.Description) *archive.Description {
		d := *cmp.Or(stored, &e.Description)
		removed := r.removedAt(&d, v)
		if d.StateVersion.Naming > v.Change || removed.IsZero() && d.Removed.IsZero() {
			return nil
		}
		was := d.Log()
		now := r.Wall().UTC()
		log := terms.Complete(terms.Merge(was, v.Terms), terms.Facts{Naming: v.ForTerms(), RemovedAt: removed, Written: now, Earlier: d.Written})
		log = terms.Newest(log, inventory.TermsMax)
		moved := v.IsRemoved() && v.Project != d.ProjectID // the volume has changed its project just before its removal
		if removed.Equal(d.Removed) && slices.Equal(log, was) && !moved {
			return nil
		}
		if moved {
			project, _ := metadata.ProjectWithID(v.Project)
			d.ProjectID = v.Project
			d.Project = project.Name
		}
		d.Removed = removed
		d.Terms = log
		d.Name, d.StateVersion.Naming, d.Server, d.Written = v.Name, v.Change, r.Self.String(), now
		return &d
	})
	return err
}

// removedAt returns the time of the removal that the description d should have, or zero if the volume exists.
func (r *removals) removedAt(d *archive.Description, v *directory.Volume) time.Time {
	switch known := r.RemovedAt(v.ID); {
	case v.State == directory.Living:
		return time.Time{}
	// Correct a time that another server guessed because it did not know the real one.
	case !known.IsZero() && (d.Removed.IsZero() || d.Removed.Sub(known) > time.Minute):
		return known.UTC()
	}
	return cmp.Or(d.Removed, r.Wall().UTC())
}
