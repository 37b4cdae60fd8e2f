package backup

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorejob"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: backup restore, the page, and the CSI driver. Does: serves the requests about restores,
// and says which backup a name means. Goes to: packages restorejob, restorer and terms.

// serveRestore restores one volume, and streams one client.RestoreUpdate per line.
func (s *service) serveRestore(w http.ResponseWriter, r *http.Request) {
	in := operation.InputOf(r.Context())
	var q client.RestoreJobRequest
	if err := operation.ReadBody(http.MaxBytesReader(w, r.Body, operation.BodyMax), &q); err != nil {
		operation.Refuse(w, err)
		return
	}
	err := option.Values(q.Options).Check()
	if len(q.Patterns) > 0 || q.Cluster+q.SourceUUID+q.Volume != "" || q.WithSnapshots || q.VolumesOnly || q.NoMajority {
		err = errors.New("patterns, cluster, source_uuid, volume, with_snapshots, volumes_only and no_majority need a job")
	}
	if err != nil {
		operation.Refuse(w, fmt.Errorf("%w: %w", server.ErrBadRequest, err))
		return
	}
	streaming := false
	report, err := restorejob.Attend(r.Context(), restorejob.OnHost(s.host), in.Target.Name, in.Query.Get(client.UUIDParameter), q, func(u client.RestoreUpdate) {
		streaming = true
		operation.Answer(w, u)
		_ = http.NewResponseController(w).Flush() // if the client has gone, the context ends
	})
	if report != nil { // the request's name may mean another backup later
		in.AuditArguments["source_uuid"] = report.SourceUUID
	}
	if err != nil && !streaming && report == nil {
		operation.Refuse(w, keepAdvice(err))
		return
	}
	if err != nil {
		in.Failure = &keepAdvice(err).Body
	}
	operation.Answer(w, client.RestoreUpdate{Report: report, Failure: in.Failure})
}

func (s *service) startRestoreJob(ctx context.Context, q client.RestoreJobRequest) (client.RestoreJob, error) {
	job, err := s.restores.Start(ctx, q)
	if err != nil {
		return job, keepAdvice(err)
	}
	if job.ID != "" {
		operation.InputOf(ctx).AuditArguments["job"] = job.ID
	}
	if q.Source != "" && len(job.Volumes) == 1 {
		operation.InputOf(ctx).AuditArguments["source_uuid"] = job.Volumes[0].SourceUUID
	}
	if job.ID != "" && !job.Joined {
		s.host.Log.Info("restore job started", "job", job.ID, "archive", job.Archive)
	}
	return job, nil
}

// keepAdvice classifies err, and keeps its advice in its own field, instead of as part of the text.
func keepAdvice(err error) *operation.Failure {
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
