package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: backup restore --all, and the CSI driver. Does: serves the requests about restore jobs, and says which
// backup a name means. Goes to: packages restorejob and terms.

func (d *API) startRestoreJob(w http.ResponseWriter, r *http.Request) {
	var q client.RestoreJobRequest
	var job client.RestoreJob
	err := operation.ReadBody(http.MaxBytesReader(w, r.Body, operation.BodyMax), &q)
	if err == nil {
		job, err = d.restores.Start(r.Context(), q)
	}
	if err == nil {
		if job.ID != "" {
			operation.InputOf(r.Context()).AuditArguments["job"] = job.ID
		}
		if job.ID != "" && !job.Joined {
			d.opt.Logger.Info("restore job started", "job", job.ID, "archive", job.Archive)
		}
		operation.Answer(w, job)
		return
	}
	d.opt.Logger.Warn("command refused", "command", "backup restore --all", "err", err)
	status, refusal := operation.Classify(err)
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Error() == err.Error() {
		// Keep the advice in its own field, instead of as part of the text.
		refusal.Text = e.Text
		refusal.Next = e.Next
	}
	operation.AnswerError(w, status, refusal)
}

func (d *API) resolveBackup(ctx context.Context, q client.ResolveBackupRequest) (r client.ResolvedBackup, err error) {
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
	moment, _ := client.ParseMoment(q.At, d.server.Wall().Local())
	query.Time = moment.Time
	store, key, err := d.server.OpenArchive(q.ArchivePlace)
	if err != nil {
		return r, err
	}
	catalog, err := d.server.ReadCatalog(ctx, store, key)
	if err != nil {
		return r, &archiveError{err}
	}
	a, err := catalog.Resolve(query)
	if err != nil {
		return r, &archiveError{err}
	}
	if err := restorer.CheckSnapshotName(ctx, d.server, &q, a.Volume); err != nil {
		return r, err
	}
	return client.ResolvedBackup{UUID: a.Volume.String(), LatestUUID: a.Latest.String(), Notes: a.Notes}, nil
}
