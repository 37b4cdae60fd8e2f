package backup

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

func (s *service) setArchive(ctx context.Context, q client.SetArchiveRequest) (client.SetArchiveReport, error) {
	report, err := s.host.Server.ArchiveSetting().Change(ctx, q)
	if err == nil && report.Archive != "" {
		operation.InputOf(ctx).AuditArguments["archive"] = report.Archive // unlike the request's URL, this address has no secrets
	}
	return report, err
}

// addArchiveNotes describes the reporting servers that do not back up as the others do.
func (s *service) addArchiveNotes(st *client.ClusterStatus, reports []overview.Report) {
	var uses []client.ArchiveUse
	for i := range reports {
		of := &reports[i].Server
		old := &client.ArchiveUse{Server: of.Server, Door: of.Door, Source: client.ArchiveOfOldServer}
		uses = append(uses, *cmp.Or(reports[i].Archive, old))
	}
	st.ArchiveNotes = destination.Notes(s.host.Server.ArchiveSetting().Stored(), uses)
}

// failsArchiveSetting reports whether this server's backups may not reach the archive of the cluster's setting.
func (s *service) failsArchiveSetting() bool {
	notes := destination.Notes(s.host.Server.ArchiveSetting().Stored(), []client.ArchiveUse{s.host.Server.ArchiveSetting().Use()})
	return slices.ContainsFunc(notes, func(n client.ArchiveNote) bool { return n.Serious })
}
