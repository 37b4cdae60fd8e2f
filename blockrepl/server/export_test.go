package server

import "github.com/blockrepl/blockrepl/blockrepl/volume"

// The tests are in package server_test, because their harness imports this package. They need these internals.

type TCPNet = tcpNet

func (s *Server) Options() Options       { return s.opt }
func (s *Server) CloseAll(graceful bool) { s.closeAll(graceful) }

func (o Options) WithDefaults(list []volume.Options) []volume.Options { return o.withDefaults(list) }

// JoinSections returns the volumes that a start would open, given these tables and these volumes of the catalog.
func (s *Server) JoinSections(sections, living []volume.Options) ([]volume.Options, error) {
	probe := &Server{opt: s.opt, host: s.host, lifecycle: s.lifecycle, directory: s.directory}
	probe.sections.Store(s.sections.Load())
	probe.opt.Volumes = sections
	err := probe.joinSections(nil, living, false)
	return probe.opt.Volumes, err
}
