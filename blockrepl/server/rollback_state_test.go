package server_test

import (
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func (c *cluster) rollback(i int, body string) (client.RollbackReport, error) {
	return servertest.Command[client.RollbackReport](c.T.Context(), c.Vol(i), "rollback", body)
}

func (c *cluster) wantNobodyLetIn(i int) {
	c.T.Helper()
	if conn, err := c.Vol(i).Connect(c.T.Context(), volume.ClientInfo{Identity: "db1"}); !errors.Is(err, volume.ErrAborted) {
		c.T.Errorf("server %s lets a client in to a mixture: %v", c.Addrs[i].ID, err)
		if err == nil {
			conn.Close()
		}
	}
}
