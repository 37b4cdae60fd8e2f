package backup

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: backup restore --all, and the CSI driver. Does: serves the requests about restore jobs, and says which
// backup a name means. Goes to: packages restorejob and terms.

func (s *service) startRestoreJob(ctx context.Context, q client.RestoreJobRequest) (client.RestoreJob, error) {
	job, err := s.restores.Start(ctx, q)
	if err != nil {
		return job, keepAdvice(err)
	}
	if job.ID != "" {
		operation.InputOf(ctx).AuditArguments["job"] = job.ID
	}
	if job.ID != "" && !job.Joined {
		s.host.Log.Info("restore job started", "job", job.ID, "archive", job.Archive)
	}
	return job, nil
}

// keepAdvice classifies err, and keeps its advice in its own field, instead of as part of the text.
func keepAdvice(err error) error {
	f := operation.FailureOf(err)
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Error() == err.Error() {
		f.Body.Text = e.Text
		f.Body.Next = e.Next
	}
	return f
}

func (s *service) resolveBackup(ctx context.Context, q client.ResolveBackupRequest) (r client.ResolvedBackup, err error) {
	query := terms.Query{Name: q.Name}
	for _, uuid := range q.Among {
		var id record.VolumeID
		if err := id.UnmarshalText([]byte(uuid)); err != nil {
			return r, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
		query.Among = append(query.Among, id)
	}
	if (q.Name == "") == (len(q.Among) == 0) {
		return r, fmt.Errorf("%w: want a name, or a list of volumes", server.ErrBadRequest)
	}
	// Only a time matters here. The restore itself looks up a snapshot or a record number, and refuses an invalid one.
	moment, _ := client.ParseMoment(q.At, s.host.Server.Wall().Local())
	query.Time = moment.Time
	store, key, err := s.host.Server.OpenArchive(q.ArchivePlace)
	if err != nil {
		return r, err
	}
	catalog, err := s.host.Server.ReadCatalog(ctx, store, key)
	if err != nil {
		return r, &archiveError{err}
	}
	a, err := catalog.Resolve(query)
	if err != nil {
		return r, &archiveError{err}
	}
	if err := restorer.CheckSnapshotName(ctx, s.host.Server, &q, a.Volume); err != nil {
		return r, err
	}
	return client.ResolvedBackup{UUID: a.Volume.String(), LatestUUID: a.Latest.String(), Notes: a.Notes}, nil
}
