package server

import "github.com/blockrepl/blockrepl/blockrepl/volume"

// The tests are in package server_test, because their harness imports this package. They need these internals.

type TCPNet = tcpNet

func (s *Server) Options() Options       { return s.opt }
func (s *Server) CloseAll(graceful bool) { s.closeAll(graceful) }

func (o Options) WithDefaults(list []volume.Options) []volume.Options { return o.withDefaults(list) }
