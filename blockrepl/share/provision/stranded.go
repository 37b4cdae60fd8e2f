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

// Comes from: the commands that withdraw a share, or bring one back. Does: remembers each withdrawn share,
// and keeps its clients from continuing on other data. Goes to: the directory, a warning, or a refusal.

// evidence says how much suggests that an earlier share still has clients.
type evidence int

const (
	noClientsSeen evidence = iota + 1 // a suspended client loses its connection, and then looks as if it had left
	clientsUnknown
	clientsSeen
)

// risk says why the clients of an earlier share could continue on other data. It is zero if they could not.
type risk struct {
	why      string
	evidence evidence
}

func (r risk) warning() string {
	return r.why + "; a client that continues with its cache can corrupt the data, so unmount and log out now on every client that still has the old share, or restart it"
}

// noteStranded remembers a share that is about to be withdrawn, with the clients that it leaves waiting. Every error is a refusal.
func (s *Service) noteStranded(ctx context.Context, id record.VolumeID, status *client.ShareStatus, force bool) error {
	return s.storeStranded(ctx, force, sharemeta.EditStranded(s.dir.Metadata(), id, func(list []sharemeta.StrandedShare) []sharemeta.StrandedShare {
		return addWithdrawn(list, status)
	}))
}

// addWithdrawn adds a share to its volume's list. status is zero if the volume has no share.
func addWithdrawn(list []sharemeta.StrandedShare, status *client.ShareStatus) []sharemeta.StrandedShare {
	if status.Serial == "" || sharespec.IsForNodes(&status.Share) { // the CSI driver never uses a serial again
		return list
	}
	clients := slices.Concat(status.Clients, status.AwaitedClients)
	share := sharemeta.StrandedShare{
		Serial: status.Serial, Target: status.Target,
		Clients: clients[:min(len(clients), sharemeta.StrandedClientsMax)], Idle: len(clients) == 0 && !status.ClientsUnknown,
	}
	same := func(was sharemeta.StrandedShare) bool {
		return was.Serial == share.Serial && was.Target == share.Target
	}
	if share.Idle && status.State != client.ShareServed && slices.ContainsFunc(list, same) {
		return list // only a served share shows that earlier clients have left
	}
	return append(slices.DeleteFunc(list, same), share)
}

// strandDormant returns the entries that remember a dormant share which is about to be removed or replaced.
func (s *Service) strandDormant(id record.VolumeID, dormant *client.Share) []directory.Entry {
	return sharemeta.EditStranded(s.dir.Metadata(), id, func(list []sharemeta.StrandedShare) []sharemeta.StrandedShare {
		return addDormant(list, dormant)
	})
}

// addDormant adds a dormant share to its volume's list. A superseded volume has the share there already, and keeps its known clients.
func addDormant(list []sharemeta.StrandedShare, dormant *client.Share) []sharemeta.StrandedShare {
	if sharespec.IsForNodes(dormant) {
		return list
	}
	for i, was := range list {
		if was.Serial == dormant.Serial && was.Target == dormant.Target {
			list[i].Idle = false
			list[i].Replaced = true
			return list
		}
	}
	return append(list, sharemeta.StrandedShare{Serial: dormant.Serial, Target: dormant.Target, Replaced: true, Inherited: true})
}

// replacedDormant returns the volume's dormant share, and whether its clients would reconnect to the planned share.
func (c *creation) replacedDormant() (dormant *client.Share, reconnect bool) {
	dormant = sharemeta.DormantIn(c.dir.Metadata(), c.v.UUID())
	return dormant, dormant != nil && sharemeta.StrandedShare{Serial: dormant.Serial, Target: dormant.Target}.ReconnectsTo(&c.planned)
}

// reviewEarlierClients returns a risk to warn of, or a refusal, if the clients of an earlier share could continue on other data.
//
// Callers from before 0.6.0 cannot say that the clients have stopped. So a creation is refused only if this cluster has cut known
// clients off, whereas a start is refused at any risk. After a warning, listenForSessions may yet find a client.
func (c *creation) reviewEarlierClients(ctx context.Context) (risk, error) {
	if c.q.ClientsStopped {
		return risk{}, nil
	}
	_, revives := c.replacedDormant()
	found, err := c.findStranded(ctx, c.v, &c.planned)
	switch {
	case err != nil:
		return risk{}, err
	case found.evidence == clientsSeen, found.why != "" && c.planned.Stopped:
		return risk{}, errOtherData(found.why)
	case revives:
		return risk{"clients of the dormant share reconnect by themselves, and the volume may lack their last writes", clientsUnknown}, nil
	}
	if copied, err := c.copiesDormantDisk(ctx); !copied {
		return found, err
	}
	return risk{"clients of another volume's dormant share reconnect to this target by themselves", clientsUnknown}, nil
}

// copiesDormantDisk reports whether the share takes the target of any dormant share, as a clone may.
func (c *creation) copiesDormantDisk(ctx context.Context) (bool, error) {
	hasTarget := func(s client.Share) bool { return s.Target != "" && s.Target == c.planned.Target }
	if !slices.ContainsFunc(sharemeta.AllDormant(c.dir.Metadata()), hasTarget) {
		return false, nil
	}
	clients, err := c.v.ClientMap(ctx)
	return err == nil && !isOriginal(sharemeta.AllStranded(c.dir.Metadata()), c.v.UUID(), &c.planned, &clients), err
}

// isOriginal reports whether the volume id has itself had the share d. The dormant share of a restored copy must not keep
// waiting clients from that volume. A server of 0.5.0 records no removal, so without a record any gateway's attachment counts.
func isOriginal(all []sharemeta.Stranded, id record.VolumeID, d *sharemeta.ShareDefinition, clients *writers.ClientMap) bool {
	if d.Stopped {
		return true
	}
	for _, entry := range all {
		if entry.Volume == id {
			return slices.ContainsFunc(entry.Shares, func(s sharemeta.StrandedShare) bool { return !s.Inherited && s.ReconnectsTo(d) })
		}
	}
	return slices.ContainsFunc(clients.Entries, isGateway)
}

func isGateway(e writers.Entry) bool {
	_, ok := election.GatewayOf(e.Identity)
	return ok
}

// listenForSessions refuses a disk whose earlier clients are unknown, if a client is trying to reach it. The warning
// stays otherwise, because a suspended client is silent. A dry run does not listen, because that announces the address.
// Nor does a creation after an orderly removal, because a monitor of the port would make a harmless script fail.
func (c *creation) listenForSessions(ctx context.Context, status *client.ShareStatus) error {
	if c.risk.evidence != clientsUnknown || c.planned.Kind == client.ShareNFS || c.q.DryRun {
		return nil
	}
	caller, err := c.Gateways.Listen(ctx, status.Share, status.Gateways)
	if caller.IsValid() {
		return errOtherData(fmt.Sprintf("clients such as %s still try to reach the earlier share (unless that host only monitors the port, or has restarted)", caller))
	}
	if err != nil {
		c.risk.why += fmt.Sprintf("; no gateway could listen for such clients (%v)", err)
	}
	return nil
}

// checkStranded refuses to serve v as the share d if waiting clients would find other data there than they have left.
func (s *Service) checkStranded(ctx context.Context, v *volume.Volume, d *sharemeta.ShareDefinition) error {
	found, err := s.findStranded(ctx, v, d)
	if found.why == "" {
		return err
	}
	return errOtherData(found.why)
}

func errOtherData(why string) error {
	err := fmt.Errorf("%w: %s, so they would continue on other data, and corrupt it; unmount and log out on these clients, or restart them", replica.ErrRefused, why)
	return fault.Because(client.CauseNeedsOverride, fault.WithFlagAdvice(err, "then add --clients-stopped"))
}

// findStranded calls worstRisk for v, of which this server must be the master.
func (s *Service) findStranded(ctx context.Context, v *volume.Volume, d *sharemeta.ShareDefinition) (risk, error) {
	clients, err := v.ClientMap(ctx)
	if err != nil {
		return risk{}, err
	}
	return worstRisk(sharemeta.AllStranded(s.dir.Metadata()), v.UUID(), d, &clients), nil
}

// worstRisk returns the risk with the most evidence, or zero if all earlier clients of the share d would find their data on the volume id.
func worstRisk(all []sharemeta.Stranded, id record.VolumeID, d *sharemeta.ShareDefinition, clients *writers.ClientMap) (worst risk) {
	original := isOriginal(all, id, d, clients)
	// A rollback and a standby's follower attach as any other writer does.
	rewritten := slices.ContainsFunc(clients.Entries, isGateway) && !isGateway(clients.Rival("", false))
	if d.Stopped { // the stop's entry may be missing, because servers of 0.5.0 count towards its majority but drop it
		all = append(slices.Clip(all), sharemeta.Stranded{Volume: id, Shares: []sharemeta.StrandedShare{{Serial: d.Serial, Idle: true}}})
	}
	for _, entry := range all {
		for _, share := range entry.Shares {
			who, evidence := clientsOf(share)
			switch {
			case !share.ReconnectsTo(d) || evidence <= worst.evidence:
			case entry.Volume != id && share.Inherited && original:
			case entry.Volume != id: // name nothing of a volume that the sender may not see
				worst = risk{"clients may still wait for another volume's share with this serial or target", evidence}
			case rewritten || share.Replaced:
				worst = risk{who + " may still wait for the share, and the volume has changed since they used it", evidence}
			}
		}
	}
	return worst
}

func clientsOf(share sharemeta.StrandedShare) (who string, _ evidence) {
	switch {
	case len(share.Clients) > 0:
		return "clients such as " + someAddresses(share.Clients), clientsSeen
	case share.Idle:
		return "clients that are suspended or cut off", noClientsSeen
	}
	return "clients", clientsUnknown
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
