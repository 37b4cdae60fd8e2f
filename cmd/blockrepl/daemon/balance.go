package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/balance"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/journal/record"
)

// balanceCalm is how long the cluster must be healthy before masters move, in multiples of peer_timeout: 30
// seconds by default.
const balanceCalm = 15

// newKeeper returns the automatic balancer.
func newKeeper(cfg *config.Config, server *server.Server, api *admin.API, log *slog.Logger) *balance.Keeper {
	k := balance.New(cfg.ID, balanceCluster{server, api}, balanceCalm*time.Duration(cfg.PeerTimeout), log)
	k.Set(cfg.Balance == config.BalanceAuto)
	return k
}

// balanceCluster adapts a server to balance.Cluster.
type balanceCluster struct {
	*server.Server
	api *admin.API
}

// Survey implements balance.Cluster.
func (b balanceCluster) Survey(ctx context.Context) client.ClusterStatus {
	return b.api.Survey(ctx, "")
}

// Promote implements balance.Cluster.
func (b balanceCluster) Promote(ctx context.Context, to, volume string, q client.PromoteRequest) (r client.PromoteReport, err error) {
	id, err := record.ParseServerID(to)
	if err != nil {
		return r, err
	}
	return server.PromoteRoute.On(volume, record.VolumeID{}).Command(ctx, b.Relay, id, q)
}
