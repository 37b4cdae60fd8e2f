package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the command backup remove. Does: makes sure that the volume is gone. Goes to: package archive.

func (d *API) serveRemoveBackup(w http.ResponseWriter, r *http.Request) {
	var q client.RemoveBackupRequest
	var report client.RemoveBackupReport
	err := readBody(http.MaxBytesReader(w, r.Body, bodyMax), &q)
	if err == nil {
		report, err = d.removeBackup(r.Context(), &q)
	}
	if err != nil {
		d.opt.Logger.Warn("command refused", "command", "backup remove", "volume", q.Volume, "err", err)
	} else if report.Done {
		d.opt.Logger.Info("command done", "command", "backup remove", "volume", report.Volume, "uuid", report.UUID)
	}
	answerOrRefuse(w, report, err)
}

func (d *API) removeBackup(ctx context.Context, q *client.RemoveBackupRequest) (r client.RemoveBackupReport, err error) {
	store, key, err := d.server.OpenArchive(client.ArchivePlace{})
	if err != nil {
		return r, fmt.Errorf("%w: server %s has no [archive] in its configuration", replica.ErrRefused, d.server.ID())
	}
	head, err := archive.Find(ctx, store, key, q.Volume, record.VolumeID{})
	if err != nil {
		return r, &archiveError{err}
	}
	if err := d.checkGone(ctx, head, cmp.Or(q.Cluster, d.server.Cluster())); err != nil {
		return r, err
	}
	a := &archive.Archive{Store: store, Key: key, Volume: head.Volume}
	var u archive.Usage
	if q.DryRun {
		u, err = a.Usage(ctx)
	} else {
		u, err = a.Remove(ctx, d.server.ID().String())
	}
	switch {
	case err != nil && u.Objects > 0 && !q.DryRun:
		return r, fmt.Errorf("%w: only some backups of %s are deleted: %w; type the same command again", replica.ErrIncomplete, head.Name, err)
	case err != nil:
		return r, &archiveError{err}
	}
	return client.RemoveBackupReport{Volume: head.Name, UUID: head.Volume.String(), Archive: store.String(), Objects: u.Objects, Bytes: u.Bytes, Done: !q.DryRun}, nil
}

// checkGone returns an error unless the archived volume belonged to cluster, and no server of this one may have it.
func (d *API) checkGone(ctx context.Context, head *archive.Entry, cluster string) error {
	p := d.server.Lifecycle().Presence(ctx, head.Name, head.Volume)
	switch {
	case !p.Gone && len(p.Silent) > 0:
		return fmt.Errorf("%w: volume %s may still exist, since no answer came from %s; start those servers", replica.ErrRefused, head.Name, strings.Join(names(p.Silent), " "))
	case !p.Gone:
		return fmt.Errorf("%w: volume %s still exists, and keeps its backups; keep in [archive] says for how long", replica.ErrRefused, head.Name)
	case head.Cluster != cluster && head.Cluster != "": // a rebuilt head may name none
		return fmt.Errorf("%w: the backups of %s were made by cluster %s; if that no longer has the volume, add --cluster %[3]s", replica.ErrRefused, head.Name, head.Cluster)
	}
	return nil
}
