package clusterops

import (
	"context"
	"fmt"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/balance"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `server balance`, and package balance. Does: gives the balancer a view of the cluster, and carries out the
// handovers of masters.

func (s *service) spreadMasters(ctx context.Context, q client.BalanceRequest) (client.BalanceReport, error) {
	r := client.BalanceReport{Moves: []client.Move{}}
	if q.Move != nil {
		r.Moves = append(r.Moves, *q.Move)
	} else {
		poll := s.host.PollStatus(ctx, "")
		r.Moves = append(r.Moves, balance.Moves(&poll)...)
	}
	if q.DryRun {
		return r, nil
	}
	for i, m := range r.Moves {
		err := balance.Carry(ctx, m, s.promoteAt)
		if err != nil && i > 0 && client.OutcomeOf(err) != client.OutcomeUnknown {
			err = fmt.Errorf("%w: %d of %d masters have moved: %w", replica.ErrIncomplete, i, len(r.Moves), err)
		}
		if err != nil {
			return r, err
		}
	}
	return r, nil
}

var promoteOp = operation.RefTo[client.PromoteRequest, client.PromoteReport]("volume promote")

// promoteAt is the balance.Promoter for an operator's request, so the audit trail gets each promotion.
func (s *service) promoteAt(ctx context.Context, to, name string, q client.PromoteRequest) (client.PromoteReport, error) {
	id, err := operation.ParseServer(to)
	if err != nil {
		return client.PromoteReport{}, err
	}
	at := operation.At{Volume: name, Server: id, Query: url.Values{client.AutomaticParameter: {""}}}
	return client.Reported(operation.Call(ctx, s.host, promoteOp, at, q))
}

// balanceCalm is how long the cluster must be healthy before masters move, in multiples of peer_timeout: 30
// seconds by default.
const balanceCalm = 15

// Balancer returns the automatic balancer of masters of a server with this plug. It is off at first.
func Balancer(host *operation.Host) *balance.Balancer {
	return operation.Shared(host, func(s *server.Server) *balance.Balancer {
		h := s.Host()
		return balance.New(balanceCluster{s, host}, balanceCalm*h.PeerTimeout, h.Jobs, h.Logger)
	})
}

// balanceCluster adapts a server to balance.Cluster.
type balanceCluster struct {
	*server.Server
	front operation.Front
}

// View implements balance.Cluster.
func (b balanceCluster) View() directory.View { return b.Directory().View() }

// PollStatus implements balance.Cluster.
func (b balanceCluster) PollStatus(ctx context.Context) client.ClusterStatus {
	return b.front.PollStatus(ctx, "")
}

// Promote implements balance.Cluster.
func (b balanceCluster) Promote(ctx context.Context, to, name string, q client.PromoteRequest) (r client.PromoteReport, err error) {
	id, err := record.ParseServerID(to)
	if err != nil {
		return r, err
	}
	return volume.PromoteRoute.On(name, record.VolumeID{}).Command(ctx, b.Relay, id, q)
}
