// Package restorer restores an archived state into a volume of this cluster, and rehearses that in drills.
//
//	restore_plan.go   finds the archived volume and the moment; reading.go does so for package browse
//	restore.go        writes the content through the journal
//	restore_local.go  fills a staging image on each member instead, for a restore under a new name
//	snapshots_run.go  restores the snapshots too
//	drill.go          restores into a scratch volume, and compares
//	needs.go          tells pruning which archived states other volumes still need
//
// Package populate reserves the volume, so that two commands never mix their content, and does the writing. An
// interrupted restore is finished by repeating the command.
package restorer

import (
	"context"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// ResizeFunc carries out the command `volume resize`.
type ResizeFunc func(context.Context, *volume.Volume, client.ResizeRequest) (client.ResizeReport, error)

// Service runs restores and drills on one server. It is safe for concurrent use.
type Service struct {
	server   *server.Server
	populate *populate.Service
	resize   ResizeFunc
	catalogs sync.Map // archiveID → *inventory.CatalogReader
}

// New returns the Service of the server that p belongs to. Only a restore with snapshots calls resize.
func New(p *populate.Service, resize ResizeFunc) *Service {
	return &Service{server: p.Server(), populate: p, resize: resize}
}

// Serve registers the handlers for the steps of restores. They also run the steps that this server sends to itself.
func (s *Service) Serve() {
	populate.ServeStep(s.populate, markStep, s.serveMark)
	populate.ServeStep(s.populate, growStep, s.serveGrow)
	populate.ServeStep(s.populate, noteStep, serveNote)
	populate.ServeStep(s.populate, progressStep, s.serveProgress)
	populate.ServeStep(s.populate, beginStep, s.serveBegin)
	populate.ServeStep(s.populate, batchStep, s.serveBatch)
	populate.ServeStep(s.populate, detourStep, s.serveDetour)
	forgottenRoute.Serve(s.server.Relay, s.serveForgotten)
	needsRoute.Serve(s.server.Relay, s.localNeeds)
	s.server.Uploader().OnPrune(s.Needs)
}
