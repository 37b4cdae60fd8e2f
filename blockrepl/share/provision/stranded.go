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
// and keeps them from continuing on other data. Goes to: the directory, or a refusal.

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

// checkStranded refuses to serve v as the share d if waiting clients would find other data there than they have left. This
// server must be the master of v.
func (s *Service) checkStranded(ctx context.Context, v *volume.Volume, d *sharemeta.ShareDefinition) error {
	clients, err := v.ClientMap(ctx)
	if err != nil {
		return err
	}
	why := whyDataDiffers(sharemeta.AllStranded(s.dir.Metadata()), v.UUID(), d, &clients)
	if why == "" {
		return nil
	}
	return errOtherData(why)
}

// checkDormant refuses the share d if the clients of the volume's dormant share would reconnect to it by themselves. This
// cluster cannot know those clients, or what they have written at the other site.
func checkDormant(dormant *client.Share, d *sharemeta.ShareDefinition) error {
	switch {
	case dormant == nil || dormant.Kind != d.Kind:
		return nil
	case d.Kind == client.ShareNFS && d.Serial == dormant.Serial:
		return errOtherData("clients may still wait for the dormant share's serial, and the volume may lack their last writes")
	case d.Kind != client.ShareNFS && d.Target == dormant.Target:
		return errOtherData("clients may still wait for the dormant share's target, and the volume may lack their last writes")
	}
	return nil
}

func errOtherData(why string) error {
	err := fmt.Errorf("%w: %s, so they would continue on other data, and corrupt it; unmount and log out on these clients, or restart them", replica.ErrRefused, why)
	return fault.Because(client.CauseNeedsOverride, fault.WithFlagAdvice(err, "then add --clients-stopped"))
}

// whyDataDiffers returns "" if all stranded clients of the share d would find their data on the volume id.
func whyDataDiffers(all []sharemeta.Stranded, id record.VolumeID, d *sharemeta.ShareDefinition, clients *writers.ClientMap) string {
	isGateway := func(e writers.Entry) bool {
		_, ok := election.GatewayOf(e.Identity)
		return ok
	}
	// A rollback and a standby's follower attach as any other writer does.
	rewritten := slices.ContainsFunc(clients.Entries, isGateway) && !isGateway(clients.Rival("", false))
	for _, entry := range all {
		for _, share := range entry.Shares {
			switch {
			case !share.ReconnectsTo(d):
			case entry.Volume != id: // name nothing of a volume that the sender may not see
				return "clients may still wait for another volume's share with this serial or target"
			case !rewritten && !share.Replaced:
			case len(share.Clients) == 0:
				return "clients may still wait for the share, and the volume has changed since they used it"
			default:
				return fmt.Sprintf("clients such as %s may still wait for the share, and the volume has changed since they used it", someAddresses(share.Clients))
			}
		}
	}
	return ""
}

// settleStranded notes that the volume id is about to be served as the share d. With clientsStopped it forgets the clients
// that have waited for that share. Every error is a refusal.
func (s *Service) settleStranded(ctx context.Context, id record.VolumeID, d *sharemeta.ShareDefinition, clientsStopped, force bool) error {
	t := s.dir.Metadata()
	var changed []directory.Entry
	for _, entry := range sharemeta.AllStranded(t) {
		changed = append(changed, sharemeta.EditStranded(t, entry.Volume, func(list []sharemeta.StrandedShare) []sharemeta.StrandedShare {
			for i := range list {
				list[i].Replaced = list[i].Replaced || entry.Volume == id && !list[i].ReconnectsTo(d)
			}
			return slices.DeleteFunc(list, func(share sharemeta.StrandedShare) bool { return clientsStopped && share.ReconnectsTo(d) })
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
