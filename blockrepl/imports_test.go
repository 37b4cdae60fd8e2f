package blockrepl_test

import (
	"github.com/blockrepl/blockrepl/blockrepl"
	"github.com/blockrepl/blockrepl/blockrepl/admin"
	"github.com/blockrepl/blockrepl/blockrepl/refill"
)

func init() {
	blockrepl.Init = refill.Init
	blockrepl.NewRefill = func(s *blockrepl.Server) blockrepl.Refill { return refill.New(s) }
	blockrepl.NewAPI = func(s *blockrepl.Server) blockrepl.API { return admin.New(s, admin.Options{}) }
}
