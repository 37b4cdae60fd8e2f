// Package backup declares the operations on backups, restores and standbys.
//
//	routes.go    the declarations
//	list.go      lists and verifies an archive; scope.go hides what other projects own
//	current.go   how far a volume's backup has come
//	restores.go  restores, which package restorejob orchestrates
//	remove.go    deletes the backups of a volume that is gone
//	join.go      finds a project's other id in the archives
//	setting.go   the cluster's archive setting in the status; resource.go changes it
//	status.go    backups and standbys in the status; metrics.go has their metrics
package backup

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorejob"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/backup/settingsync"
	"github.com/blockrepl/blockrepl/blockrepl/backup/standby"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// service runs the operations on one server.
type service struct {
	host     *operation.Host
	restorer *restorer.Service
	restores *restorejob.Service
	standby  *standby.Service
	settings *settingsync.Saver
}

// Plug is the package's operation.Feature.
func Plug(h *operation.Host) operation.Plug {
	s := &service{host: h}
	return operation.Plug{
		Start:        s.start,
		Ready:        func() { s.restores.Tend() },
		Routes:       func() []operation.Route { return slices.Concat(s.routes(), s.settingRoutes()) },
		Guards:       map[string]operation.Guard{"volume set": s.checkRename},
		Status:       s.addToStatus,
		VolumeStatus: s.addStandby,
		Report:       s.addToReport,
		Compare:      s.addArchiveNotes,
		VisibleJobs:  func(ctx context.Context) []string { return s.restores.Visible(ctx) },
		Line:         s.addToLine,
		Metrics:      s.export,
	}
}

func (s *service) start() {
	srv := s.host.Server
	filler := operation.Shared(s.host, populate.New)
	s.restores = restorejob.New(s.host)
	s.restorer = restorer.New(filler, filler.Resize)
	s.standby = standby.New(s.host, filler.Resize)
	s.settings = settingsync.NewSaver(srv)
	s.restorer.Serve()
	currentBackupRoute.Serve(srv.Relay, s.confirmBackup)
	archiveEndRoute.Serve(srv.Relay, s.readArchiveEnd)
}

func (s *service) checkRename(_ context.Context, v *volume.Volume, in *operation.Input) error {
	q, ok := in.Body.(*client.VolumeResource)
	if !ok || q.Name == "" || q.Name == v.Name() {
		return nil
	}
	return s.standby.CheckRename(v, q.Name)
}
