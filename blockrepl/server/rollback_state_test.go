package server

import (
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func (c *cluster) rollback(i int, body string) (client.RollbackReport, error) {
	return command[client.RollbackReport](c.t.Context(), c.vol(i), "rollback", body)
}

func (c *cluster) wantNobodyLetIn(i int) {
	c.t.Helper()
	if conn, err := c.vol(i).Connect(c.t.Context(), volume.ClientInfo{Identity: "db1"}); !errors.Is(err, volume.ErrAborted) {
		c.t.Errorf("server %s lets a client in to a mixture: %v", c.addrs[i].ID, err)
		if err == nil {
			conn.Close()
		}
	}
}
