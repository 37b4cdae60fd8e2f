package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/destination"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
)

// Comes from: the routes of the cluster's archive setting, the status and the metrics. Does: passes them on. Goes to:
// package destination.

func (d *API) setArchive(ctx context.Context, q client.SetArchiveRequest) (client.SetArchiveReport, error) {
	report, err := d.server.ArchiveSetting().Change(ctx, q)
	if err == nil && report.Archive != "" {
		operation.InputOf(ctx).AuditArguments["archive"] = report.Archive // unlike the request's URL, this address has no secrets
	}
	return report, err
}

// archiveNotes describes the reporting servers that do not back up as the others do.
func (d *API) archiveNotes(reports []overview.Report) []client.ArchiveNote {
	var uses []client.ArchiveUse
	for i := range reports {
		s := &reports[i].Server
		old := &client.ArchiveUse{Server: s.Server, Door: s.Door, Source: client.ArchiveOfOldServer}
		uses = append(uses, *cmp.Or(reports[i].Archive, old))
	}
	return destination.Notes(d.server.ArchiveSetting().Stored(), uses)
}

// failsArchiveSetting reports whether this server's backups may not reach the archive of the cluster's setting.
func (d *API) failsArchiveSetting() bool {
	notes := destination.Notes(d.server.ArchiveSetting().Stored(), []client.ArchiveUse{d.server.ArchiveSetting().Use()})
	return slices.ContainsFunc(notes, func(n client.ArchiveNote) bool { return n.Serious })
}
