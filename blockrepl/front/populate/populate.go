// Package populate replaces the content of a volume with that of a snapshot (clone.go,
// rollback.go) or a file (init.go). Package restorer uses the same means for an archive.
//
// It connects to the volume as an ordinary client (writer.go), so its writes are numbered,
// replicated, fenced and paced like any others. The exception is a volume that has not been created
// yet: init and restore write its image directly, the servers of a clone's source copy it
// locally (clone_local.go), and a restore under a new name fills each server's image (partial.go).
// Old content is read through
// [pointintime.Reader], on whichever server has it.
//
// A volume records which clone or restore fills it (job.go, reserve.go), so that two commands never
// mix their content. An interrupted clone, restore or init is finished by repeating the command; an
// interrupted rollback is resumed by the next master.
package populate

import (
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Service runs clones and rollbacks on one server, and knows its running jobs. It is safe for concurrent use.
type Service struct {
	server  *server.Server
	placing chan struct{} // a lock, held while a clone chooses its servers
	running sync.Map      // id of a job, or name of a drill → its context.Context
}

// New returns the Service of a server, and registers it to carry out the server's rollbacks.
func New(server *server.Server) *Service {
	server.Host().OnRollback(runRollback)
	s := &Service{server: server, placing: make(chan struct{}, 1)}
	server.Storage().OnPartial(s.sweepPartial)
	return s
}

// Server returns the server that s belongs to.
func (s *Service) Server() *server.Server { return s.server }
