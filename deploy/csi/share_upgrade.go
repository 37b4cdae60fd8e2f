package main

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/settle"
)

// Comes from: the signal that ends a node's driver. Does: keeps the driver running during an upgrade until its shares have
// settled; package settle says why. Goes to: server.go, which then stops the driver.

// driverSet names the chart's DaemonSet of the nodes' drivers.
const driverSet = "blockrepl-csi-node"

// awaitSettledShares returns when the driver may stop, after settle.WaitMax at the latest. It waits only in an upgrade,
// because a node that shuts down may kill its driver within seconds, and must have released its shares by then.
// A shutdown during an unfinished upgrade looks like that upgrade, so the driver waits then too.
func (g *nodeGateway) awaitSettledShares(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, settle.WaitMax)
	defer cancel()
	if len(g.known()) == 0 {
		return
	}
	err := g.checkSettled(ctx)
	if err == nil || !g.isUpgrading(ctx) {
		return
	}
	g.log.Info("the upgrade waits for a share", "why", err)
	for err != nil {
		if !clock.Sleep(ctx, settlePoll) {
			g.log.Warn("the upgrade continues, although a share may not have settled", "why", err)
			return
		}
		err = g.checkSettled(ctx)
	}
}

// isUpgrading reports whether the drivers' DaemonSet is known to be replacing its pods.
func (g *nodeGateway) isUpgrading(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, settleAskWait)
	defer cancel()
	set, err := g.api.DaemonSet(ctx, driverSet)
	if err != nil {
		g.log.Info("stopping at once, because it is unknown whether this is an upgrade", "err", err)
	}
	return err == nil && set.RollingOut()
}

// checkSettled returns an error while a share has not settled, or this node's server is too slow to tell. After any other
// failure it returns nil, because that server is then most likely down. The gateway serves no share without its server, and
// the node's other volumes would pause for longer if the driver restarted only after the server.
func (g *nodeGateway) checkSettled(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settleAskWait)
	defer cancel()
	list, err := g.admin.Shares(ctx)
	switch {
	case err != nil && ctx.Err() != nil:
		return err
	case err != nil:
		return nil
	}
	return settle.Check(list.Shares, func(listed client.ShareGateway) bool { return listed.Name == g.name() }, time.Now())
}
