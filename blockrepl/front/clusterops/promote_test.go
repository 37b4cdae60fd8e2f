package clusterops_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestRefusedPromotionIsAnErrorWithItsReport(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Kill(0)
		c.Kill(2)
		time.Sleep(time.Minute)
		e, status := servertest.Ask[client.CommandError](t, c.Servers[1], http.MethodPost, "/v1/volumes/vol0/promotions", "{}")
		if status != http.StatusConflict || e.Cause != client.CauseNeedsOverride || e.Needs == "" {
			t.Errorf("got %d %+v, want a refusal and the flag that is needed", status, e)
		}
		if r, err := c.Operator(1).Promote(t.Context(), "vol0", client.PromoteRequest{}); err != nil || r.Allowed || len(r.Servers) != 3 {
			t.Errorf("got %+v, %v; want the report", r, err)
		}
	})
}
