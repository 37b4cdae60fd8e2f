package populate_test

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func resize(c *servertest.Cluster, i int, size int64, force bool) (client.ResizeReport, error) {
	return servertest.Command[client.ResizeReport](c.T.Context(), c.Vol(i), "resize", fmt.Sprintf(`{"size_bytes":%d,"ignore_space":%t,"no_majority":%[2]t}`, size, force))
}
