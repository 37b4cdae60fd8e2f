package servertest

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Gateways stands in for the gateways a and b, in tests of the commands about shares. They serve every share at once,
// and attach no volume. The fields may change only while no command runs.
type Gateways struct {
	Absent  bool         // no gateway runs
	Refusal string       // why no gateway could serve a proposed share
	Clients []netip.Addr // the clients of every share

	server *server.Server
	mu     sync.Mutex
	fault  string
	lag    string
	space  *client.ShareSpace
	holder string
	since  time.Time
}

// FakeGateways gives all running servers the same Gateways.
func (c *Cluster) FakeGateways() *Gateways {
	g := &Gateways{holder: "a", since: time.Now()}
	for _, s := range c.Servers {
		if s != nil {
			g.server = s
			s.Shares().Gateways = g
		}
	}
	return g
}

// Fail makes all gateways fail to export a share, for this reason. "" ends that.
func (g *Gateways) Fail(reason string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.fault = reason
}

// Lag makes the gateways serve all shares without their last change, for this reason. "" ends that.
func (g *Gateways) Lag(reason string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.lag = reason
}

// ReportSpace makes the gateways report this use of every share that they serve.
func (g *Gateways) ReportSpace(space client.ShareSpace) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.space = &space
}

func bothGateways(obstacle string) []client.ShareGateway {
	return []client.ShareGateway{{Name: "a", Server: "a", Obstacle: obstacle}, {Name: "b", Server: "b", Obstacle: obstacle}}
}

// Status implements provision.Gateways.
func (g *Gateways) Status(_ context.Context, list []client.Share) (statuses []client.ShareStatus) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, share := range list {
		s := client.ShareStatus{Share: share, State: client.ShareUnserved, Reason: g.fault, Gateways: bothGateways(g.fault)}
		if g.fault == "" {
			s = client.ShareStatus{Share: share, State: client.ShareServed, Reason: g.lag, Gateway: g.holder, Since: g.since, Clients: g.Clients, Gateways: bothGateways("")}
			s.Space = g.space
		}
		statuses = append(statuses, s)
	}
	return statuses
}

// Led implements provision.Gateways.
func (g *Gateways) Led(id record.VolumeID) (client.ShareStatus, bool) {
	share, ok := sharemeta.ServableIn(g.server.Directory().Metadata(), id)
	return g.Status(context.Background(), []client.Share{share.Share})[0], ok
}

// Check implements provision.Gateways.
func (g *Gateways) Check(context.Context, client.Share, client.ShareSecret) ([]client.ShareGateway, error) {
	if g.Absent {
		return nil, nil
	}
	return bothGateways(g.Refusal), nil
}

// Review implements provision.Gateways.
func (g *Gateways) Review(context.Context, client.Share, client.ShareSecret) []client.ShareGateway {
	if g.Refusal == "" {
		return nil
	}
	return bothGateways(g.Refusal)
}

// AwaitUptake implements provision.Gateways.
func (g *Gateways) AwaitUptake(context.Context, record.VolumeID, uint64) election.Uptake {
	g.mu.Lock()
	defer g.mu.Unlock()
	return election.Uptake{Pending: g.lag}
}

// Move implements provision.Gateways. It moves all shares.
func (g *Gateways) Move(_ context.Context, id record.VolumeID, to string, dryRun bool) (client.ShareStatus, error) {
	status, _ := g.Led(id)
	status.Gateway = cmp.Or(to, map[string]string{"a": "b", "b": "a"}[status.Gateway])
	if status.Gateway != "a" && status.Gateway != "b" {
		return status, fmt.Errorf("%w: there is no gateway %q", replica.ErrRefused, to)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !dryRun {
		g.holder = status.Gateway
	}
	return status, nil
}

// AwaitWithdrawal implements provision.Gateways.
func (*Gateways) AwaitWithdrawal(context.Context, record.VolumeID) error { return nil }
