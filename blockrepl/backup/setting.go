package backup

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/destination"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
)

// Comes from: the routes of the cluster's archive setting, the status and the metrics. Does: passes them on. Goes to:
// package destination.

// addArchiveNotes describes the reporting servers that do not back up as the others do.
func (s *service) addArchiveNotes(st *client.ClusterStatus, reports []overview.Report) {
	var uses []client.ArchiveUse
	for i := range reports {
		if use := reports[i].Archive; use != nil {
			uses = append(uses, *use)
		}
	}
	st.ArchiveNotes = destination.Notes(s.host.Server.ArchiveSetting().Stored(), uses)
}

// failsArchiveSetting reports whether this server's backups may not reach the archive of the cluster's setting.
func (s *service) failsArchiveSetting() bool {
	notes := destination.Notes(s.host.Server.ArchiveSetting().Stored(), []client.ArchiveUse{s.host.Server.ArchiveSetting().Use()})
	return slices.ContainsFunc(notes, func(n client.ArchiveNote) bool { return n.Serious })
}
