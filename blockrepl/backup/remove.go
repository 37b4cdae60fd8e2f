package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the command backup remove. Does: makes sure that the volume is gone. Goes to: package archive.

func (s *service) removeBackup(ctx context.Context, q client.RemoveBackupRequest) (r client.RemoveBackupReport, err error) {
	store, key, err := s.host.Server.OpenArchive(client.ArchivePlace{})
	if err != nil {
		return r, fmt.Errorf("%w: %w", replica.ErrRefused, s.host.Server.ArchiveSetting().WhyNone())
	}
	all, err := inventory.ReadCatalog(ctx, store, key)
	if err != nil {
		return r, &archiveError{err}
	}
	e, err := all.Only(q.Volume)
	var id record.VolumeID
	if errors.Is(err, objstore.ErrCorrupt) && id.UnmarshalText([]byte(q.Volume)) == nil {
		if _, err = inventory.ReadEntry(ctx, &archive.Archive{Store: store, Key: key, Volume: id}); errors.Is(err, objstore.ErrCorrupt) {
			// The volume's entry in the archive is damaged, so only its id is known.
			e = &inventory.Entry{Description: archive.Description{Volume: id, Name: q.Volume}}
			err = nil
		}
	}
	if e == nil {
		return r, &archiveError{cmp.Or(err, all.Damage)}
	}
	a := &archive.Archive{Store: store, Key: key, Volume: e.Volume}
	if e.Seen, err = s.lastSignOfLife(ctx, a, e); err != nil {
		return r, &archiveError{err}
	}
	if err := s.checkGone(ctx, e, cmp.Or(q.Cluster, s.host.Server.Cluster()), q.AcceptLoss); err != nil {
		return r, err
	}
	// A job has no pins while it waits for a server to run it.
	if err := s.restores.CheckUnread(ctx, e.Name, e.Volume); err != nil {
		return r, err
	}
	if err := retention.CheckVersions(ctx, all, a); errors.Is(err, archive.ErrVersion) {
		return r, fmt.Errorf("%w: %w", replica.ErrRefused, err)
	} else if err != nil {
		return r, &archiveError{err}
	}
	unaccepted := len(e.Snapshots) > 0 && !q.AcceptLoss
	q.DryRun = q.DryRun || unaccepted // the refusals that no flag lifts come first
	u, err := retention.RemoveUnneeded(ctx, a, e.Name, s.host.Server.ID().String(), retention.Keep{Needed: s.restorer.Needs}, q.DryRun)
	if !q.DryRun {
		s.host.Server.Uploader().Recount(e.Volume)
	}
	switch {
	case err != nil && u.Objects > 0 && !q.DryRun:
		return r, fmt.Errorf("%w: only some backups of %s are deleted: %w; type the same command again", replica.ErrIncomplete, e.Name, err)
	case errors.Is(err, retention.ErrNeeded):
		return r, fault.Because(client.CauseInUse, fmt.Errorf("%w: %w", replica.ErrRefused, err))
	case err != nil:
		return r, &archiveError{err}
	case unaccepted:
		return r, e.SnapshotLoss()
	}
	if !q.DryRun {
		s.host.Log.Info("command done", "command", "backup remove", "volume", e.Name, "uuid", e.Volume.String())
	}
	return client.RemoveBackupReport{Volume: e.Name, UUID: e.Volume.String(), Archive: store.String(), Objects: u.Objects, Bytes: u.Bytes,
		Snapshots: len(e.Snapshots), Done: !q.DryRun, MayExist: s.mayExistElsewhere(e)}, nil
}

// lastSignOfLife returns when the volume's servers last reached the archive. It also looks at the description and the
// newest record, because the store may refuse their heartbeats.
func (s *service) lastSignOfLife(ctx context.Context, a *archive.Archive, e *inventory.Entry) (time.Time, error) {
	seen, err := inventory.Seen(ctx, a)
	_, ours := s.host.Server.Directory().Metadata().Volume(e.Volume)
	// checkGone needs no sign of life for a volume of this cluster or a removed one, so ignore the refusal.
	if objstore.IsRefusal(err) && (ours || !e.Removed.IsZero()) {
		err = nil
	}
	signs := []time.Time{seen, e.Written}
	if inv, unread := a.Inventory(ctx); unread == nil && len(inv.Manifest.Timelines) > 0 {
		signs = append(signs, time.Unix(0, inv.Manifest.End().Time))
	} else if !archive.IsDamage(unread) {
		err = cmp.Or(err, unread)
	}
	return slices.MaxFunc(signs, time.Time.Compare), err
}

// checkGone returns an error unless the archived volume belonged to cluster, and no server may still be sending it.
func (s *service) checkGone(ctx context.Context, e *inventory.Entry, cluster string, acceptLoss bool) error {
	p := s.host.Server.Lifecycle().Presence(ctx, e.Name, e.Volume)
	_, ours := s.host.Server.Directory().Metadata().Volume(e.Volume)
	volumes := s.host.PollStatus(ctx, "").ClusterVolumes
	standby := slices.IndexFunc(volumes, func(v client.ClusterVolume) bool {
		return v.Standby != nil && v.Standby.State == client.StandbyFollowing && v.Standby.SourceUUID == e.Volume.String()
	})
	switch {
	case !ours && e.Removed.IsZero() && s.host.Server.Wall().Sub(e.Seen) < retention.SilentFor:
		return fault.Because(client.CauseInUse, fmt.Errorf("%w: volume %s still exists in another cluster, %s, whose servers reached the archive at %s; remove it there first, or wait until they have been silent for %v minutes",
			replica.ErrRefused, e.Name, e.Cluster, client.FormatTime(e.Seen), retention.SilentFor.Minutes()))
	case standby >= 0:
		return fault.Because(client.CauseInUse, finding.Errorf("%w: the standby %s follows the backups of %s; if nobody needs it, remove it first: %v",
			replica.ErrRefused, volumes[standby].Name, e.Name, finding.Run("volume remove", volumes[standby].Name)))
	case ours && !p.Gone && e.LeftOut():
	case !p.Gone && len(p.Silent) > 0:
		return fault.Because(client.CauseUnavailable, fmt.Errorf("%w: volume %s may still exist, since no answer came from %s; start those servers", replica.ErrRefused, e.Name, roster.Names(p.Silent)))
	case !p.Gone:
		return fault.Because(client.CauseInUse, fmt.Errorf("%w: volume %s still exists, and keeps its backups; the archive's setting keep says for how long they are kept", replica.ErrRefused, e.Name))
	case e.Cluster != cluster && e.Cluster != "": // a rebuilt manifest may name no cluster
		return fault.Because(client.CauseNeedsOverride, fmt.Errorf("%w: the backups of %s were made by cluster %s; if that cluster no longer has the volume, add --cluster %[3]s", replica.ErrRefused, e.Name, e.Cluster))
	}
	if s.mayExistElsewhere(e) && !acceptLoss {
		return fault.Because(client.CauseNeedsOverride, fmt.Errorf("%w: this cluster cannot know whether volume %s still exists, because the archive does not say that it was removed; if its cluster is gone, or needs these backups no more, add --accept-loss",
			replica.ErrRefused, e.Name))
	}
	return nil
}

// mayExistElsewhere reports whether another cluster may still back the volume up. Its silence proves nothing, because the
// store may refuse its heartbeats while the volume is idle.
func (s *service) mayExistElsewhere(e *inventory.Entry) bool {
	_, ours := s.host.Server.Directory().Metadata().Volume(e.Volume)
	return !ours && e.Removed.IsZero() && !e.LeftOut()
}
