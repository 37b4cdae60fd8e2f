package provision

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands that withdraw a share, or bring one back. Does: remembers the clients that were left waiting,
// and keeps them from continuing on other data. Goes to: the directory, a warning, or a refusal.

// noteStranded stores whether a share that is about to be withdrawn leaves clients waiting. Every error is a refusal.
func (s *Service) noteStranded(ctx context.Context, id record.VolumeID, status *client.ShareStatus, force bool) error {
	clients := slices.Concat(status.Clients, status.AwaitedClients)
	strands := len(clients) > 0 || status.ClientsUnknown
	// The CSI driver never uses a serial again. And only a served share shows that earlier clients have left.
	if sharespec.IsForNodes(&status.Share) || !strands && status.State != client.ShareServed {
		return nil
	}
	return s.storeStranded(ctx, force, sharemeta.EditStranded(s.dir.Metadata(), id, func(list []sharemeta.StrandedShare) []sharemeta.StrandedShare {
		list = slices.DeleteFunc(list, func(was sharemeta.StrandedShare) bool { return was.Serial == status.Serial })
		if !strands {
			return list
		}
		return append(list, sharemeta.StrandedShare{Serial: status.Serial, Target: status.Target, Clients: clients[:min(len(clients), sharemeta.StrandedClientsMax)]})
	}))
}

// reviewEarlierClients returns a warning or a refusal if the clients of an earlier share could continue on other data.
//
// Callers from before 0.6.0 cannot say that the clients have stopped. So a creation is refused only if this cluster has cut known
// clients off. After a warning, as for a dormant share, listenForSessions may yet find a client.
func (c *creation) reviewEarlierClients(ctx context.Context) (warning string, err error) {
	const advice = "; a client that continues with its cache can corrupt the data, so unmount and log out now on every client that still has the old share, or restart it"
	if c.q.ClientsStopped {
		return "", nil
	}
	dormant := sharemeta.DormantIn(c.dir.Metadata(), c.v.UUID())
	why, known, err := c.findStranded(ctx, c.v, &c.planned)
	switch {
	case err != nil:
		return "", err
	case known, why != "" && c.planned.Stopped:
		return "", errOtherData(why)
	case dormant != nil && (sharemeta.StrandedShare{Serial: dormant.Serial, Target: dormant.Target}).ReconnectsTo(&c.planned):
		why = "clients of the dormant share reconnect by themselves, and the volume may lack their last writes"
	case why == "":
		if copied, err := c.copiesDormantDisk(ctx); !copied {
			return "", err
		}
		why = "clients of another volume's dormant share reconnect to this target by themselves"
	}
	return why + advice, nil
}

// copiesDormantDisk reports whether the share takes the target of any dormant share, as a clone may. A volume that a gateway has
// served does not count, so that a restored copy does not keep waiting clients from its original.
func (c *creation) copiesDormantDisk(ctx context.Context) (bool, error) {
	hasTarget := func(s client.Share) bool { return s.Target != "" && s.Target == c.planned.Target }
	if !slices.ContainsFunc(sharemeta.AllDormant(c.dir.Metadata()), hasTarget) {
		return false, nil
	}
	clients, err := c.v.ClientMap(ctx)
	return err == nil && !slices.ContainsFunc(clients.Entries, isGateway), err
}

func isGateway(e writers.Entry) bool {
	_, ok := election.GatewayOf(e.Identity)
	return ok
}

// listenForSessions refuses a disk that has got a warning about earlier clients, if a client is trying to reach it. The warning
// stays otherwise, because a suspended client is silent. A dry run does not listen, because that announces the address.
func (c *creation) listenForSessions(ctx context.Context, status *client.ShareStatus) error {
	if c.risk == "" || c.planned.Kind == client.ShareNFS || c.q.DryRun {
		return nil
	}
	caller, err := c.Gateways.Listen(ctx, status.Share, status.Gateways)
	if caller.IsValid() {
		return errOtherData(fmt.Sprintf("clients such as %s still try to reach the earlier share (unless that host only monitors the port, or has restarted)", caller))
	}
	if err != nil {
		c.risk += fmt.Sprintf("; no gateway could listen for such clients (%v)", err)
	}
	return nil
}

// checkStranded refuses to serve v as the share d if waiting clients would find other data there than they have left.
func (s *Service) checkStranded(ctx context.Context, v *volume.Volume, d *sharemeta.ShareDefinition) error {
	why, _, err := s.findStranded(ctx, v, d)
	if why == "" {
		return err
	}
	return errOtherData(why)
}

func errOtherData(why string) error {
	err := fmt.Errorf("%w: %s, so they would continue on other data, and corrupt it; unmount and log out on these clients, or restart them", replica.ErrRefused, why)
	return fault.Because(client.CauseNeedsOverride, fault.WithFlagAdvice(err, "then add --clients-stopped"))
}

// findStranded calls whyDataDiffers for v, of which this server must be the master.
func (s *Service) findStranded(ctx context.Context, v *volume.Volume, d *sharemeta.ShareDefinition) (why string, known bool, err error) {
	clients, err := v.ClientMap(ctx)
	if err == nil {
		why, known = whyDataDiffers(sharemeta.AllStranded(s.dir.Metadata()), v.UUID(), d, &clients)
	}
	return why, known, err
}

// whyDataDiffers returns "" if all stranded clients of the share d would find their data on the volume id. known is false if
// the share may have had no clients at all.
func whyDataDiffers(all []sharemeta.Stranded, id record.VolumeID, d *sharemeta.ShareDefinition, clients *writers.ClientMap) (why string, known bool) {
	// A rollback and a standby's follower attach as any other writer does.
	rewritten := slices.ContainsFunc(clients.Entries, isGateway) && !isGateway(clients.Rival("", false))
	if rewritten && d.Stopped { // a suspended client loses its connection, so the stop may have seen no trace of it
		why = "clients that are suspended or cut off may still have the share, and the volume has changed since they used it"
	}
	for _, entry := range all {
		for _, share := range entry.Shares {
			switch {
			case !share.ReconnectsTo(d):
				continue
			case entry.Volume != id: // name nothing of a volume that the sender may not see
				why = "clients may still wait for another volume's share with this serial or target"
			case !rewritten && !share.Replaced:
				continue
			case len(share.Clients) == 0:
				why = "clients may still wait for the share, and the volume has changed since they used it"
			default:
				why = fmt.Sprintf("clients such as %s may still wait for the share, and the volume has changed since they used it", someAddresses(share.Clients))
			}
			if len(share.Clients) > 0 {
				return why, true
			}
		}
	}
	return why, false
}

// settleStranded notes that the volume id is about to be served as the share d. With forget it drops the clients
// that have waited for that share. Every error is a refusal.
func (s *Service) settleStranded(ctx context.Context, id record.VolumeID, d *sharemeta.ShareDefinition, forget, force bool) error {
	t := s.dir.Metadata()
	var changed []directory.Entry
	for _, entry := range sharemeta.AllStranded(t) {
		changed = append(changed, sharemeta.EditStranded(t, entry.Volume, func(list []sharemeta.StrandedShare) []sharemeta.StrandedShare {
			for i := range list {
				list[i].Replaced = list[i].Replaced || entry.Volume == id && !list[i].ReconnectsTo(d)
			}
			return slices.DeleteFunc(list, func(share sharemeta.StrandedShare) bool { return forget && share.ReconnectsTo(d) })
		})...)
	}
	return s.storeStranded(ctx, force, changed)
}

func (s *Service) storeStranded(ctx context.Context, force bool, entries []directory.Entry) error {
	if len(entries) == 0 {
		return nil
	}
	return dirsync.AsRefusal(s.dir.Commit(ctx, force, entries...))
}
