package server_test

import (
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/front/refill"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

func init() {
	server.Init = refill.Init
	server.NewAPI = func(s *server.Server) server.API { return admin.New(s, admin.Options{}) }
}
