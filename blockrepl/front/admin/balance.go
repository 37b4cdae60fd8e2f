package admin

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/balance"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package balance. Does: gives the balancer a view of the cluster, and carries out the handovers of masters
// that it decides on.

// balanceCalm is how long the cluster must be healthy before masters move, in multiples of peer_timeout: 30
// seconds by default.
const balanceCalm = 15

// SetBalance turns the automatic balancing of masters on or off. It is off at first.
func (d *API) SetBalance(on bool) { d.balancer.Set(on) }

func (d *API) newBalancer() *balance.Balancer {
	h := d.server.Host()
	return balance.New(balanceCluster{d.server, d}, balanceCalm*h.PeerTimeout, h.Jobs, h.Logger)
}

// balanceCluster adapts a server to balance.Cluster.
type balanceCluster struct {
	*server.Server
	api *API
}

// View implements balance.Cluster.
func (b balanceCluster) View() directory.View { return b.Directory().View() }

// PollStatus implements balance.Cluster.
func (b balanceCluster) PollStatus(ctx context.Context) client.ClusterStatus {
	return b.api.PollStatus(ctx, "")
}

// Promote implements balance.Cluster.
func (b balanceCluster) Promote(ctx context.Context, to, name string, q client.PromoteRequest) (r client.PromoteReport, err error) {
	id, err := record.ParseServerID(to)
	if err != nil {
		return r, err
	}
	return volume.PromoteRoute.On(name, record.VolumeID{}).Command(ctx, b.Relay, id, q)
}
