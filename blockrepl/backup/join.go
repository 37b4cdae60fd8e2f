package backup

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/settingsync"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

func (s *service) joinProject(ctx context.Context, q client.JoinProjectRequest) (client.JoinProjectReport, error) {
	in := operation.InputOf(ctx)
	r, err := settingsync.Join(ctx, s.host.Server, in.Path["project"], q, func() ([]settingsync.Archive, error) { return s.archivesAt(q.ArchivePlace) })
	if err == nil && len(r.IDs) == 1 {
		in.AuditArguments["id"] = r.IDs[0]
	}
	return r, err
}

// archivesAt opens the archive at a place. The zero place means the cluster's own archive, and those that it follows or
// has followed.
func (s *service) archivesAt(place client.ArchivePlace) (list []settingsync.Archive, err error) {
	if place == (client.ArchivePlace{}) {
		list, err = s.standby.Archives()
		if err != nil || len(list) > 0 && s.host.Server.Uploader().Options() == nil {
			return list, err
		}
	}
	store, key, err := s.host.Server.OpenArchive(place)
	return append(list, settingsync.Archive{Store: store, Key: key}), err
}
