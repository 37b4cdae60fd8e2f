package provision

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands that withdraw a share, or bring one back. Does: keeps the clients of an earlier share from
// continuing with their caches on other data. Goes to: the directory, or a refusal.
//
// No server can know whether such clients exist, because a suspended client looks like one that has left. So only the
// operator's word counts.

// noteWithdrawn remembers a share that is about to be removed or replaced. Every error is a refusal.
func (s *Service) noteWithdrawn(ctx context.Context, id record.VolumeID, share *client.Share, force bool) error {
	entries := sharemeta.AddStranded(s.dir.Metadata(), id, share)
	if len(entries) == 0 {
		return nil
	}
	return dirsync.AsRefusal(s.dir.Commit(ctx, force, entries...))
}

// checkEarlierClients refuses a share to which the clients of an earlier one could return, unless the request says
// that they have stopped. A serial or a generated target can only come from an earlier share, maybe of another cluster.
func (c *creation) checkEarlierClients(ctx context.Context) error {
	switch {
	case c.q.ClientsStopped:
		return nil
	case c.planned.Stopped:
		return c.checkUnchanged(ctx)
	case c.q.Serial != "" || sharespec.IsGeneratedTarget(c.q.Target) || sharemeta.WasTarget(c.dir.Metadata(), c.q.Target):
		return errEarlierClients("the serial or target is that of an earlier share", "; or leave out --serial and --target")
	}
	return nil
}

// checkUnchanged refuses to start a share if another client has written to its volume since a gateway did. A rollback
// attaches as any other writer does.
func (c *creation) checkUnchanged(ctx context.Context) error {
	clients, err := c.v.ClientMap(ctx)
	if err == nil && slices.ContainsFunc(clients.Entries, isGateway) && !isGateway(clients.Rival("", false)) {
		return errEarlierClients("the volume has changed since the share's stop", "")
	}
	return err
}

func isGateway(e writers.Entry) bool {
	_, ok := election.GatewayOf(e.Identity)
	return ok
}

func errEarlierClients(why, otherWay string) error {
	err := fmt.Errorf("%w: %s, and a client that still has the share would continue with its cache and can corrupt the data; "+
		"unmount and log out on all clients, also suspended ones, and stop any other site's gateways that serve the share", replica.ErrRefused, why)
	return fault.Because(client.CauseNeedsOverride, fault.WithFlagAdvice(err, "then add --clients-stopped"+otherWay))
}
