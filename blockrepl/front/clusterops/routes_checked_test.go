package clusterops_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestOnlyTheReleasedRouteAnswersARefusedPromotionWith200(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Kill(0)
		c.Kill(2)
		time.Sleep(time.Minute)
		for verb, want := range map[string]int{"promote": http.StatusOK, "promotions": http.StatusConflict} {
			e, status := servertest.Ask[client.CommandError](t, c.Servers[1], http.MethodPost, "/v1/volumes/vol0/"+verb, "{}")
			if status != want || e.Cause != client.CauseNeedsOverride || e.Needs == "" {
				t.Errorf("%s: got %d %+v, want %d and the flag that is needed", verb, status, e, want)
			}
		}
	})
}
