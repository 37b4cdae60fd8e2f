package server_test

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func (c *cluster) rollback(i int, body string) (client.RollbackReport, error) {
	return servertest.Command[client.RollbackReport](c.T.Context(), c.Vol(i), "rollback", body)
}
