package clusterops_test

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/front/clusterops"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestEveryServerGivesTheSameFingerprints(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		time.Sleep(time.Minute)
		want, _ := servertest.Ask[clusterops.ClusterIdentity](t, c.Servers[0], http.MethodGet, "/v1/identity", "")
		c.Kill(0)
		c.Kill(2)
		time.Sleep(time.Minute)
		got, _ := servertest.Ask[clusterops.ClusterIdentity](t, c.Servers[1], http.MethodGet, "/v1/identity", "")
		if len(got.Fingerprints) != 3 || !slices.Equal(got.Fingerprints, want.Fingerprints) {
			t.Errorf("got %+v, want %+v with three fingerprints", got, want)
		}
	})
}
