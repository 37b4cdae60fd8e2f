package share

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/provision"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the routes of shares. Does: finds the volume. Goes to: package provision.
//
// Whoever may see a volume may see its share. An operator may manage the shares that have a port from the cluster's
// range, as the CSI driver does. All other shares need the right ManageShares, which package provision checks for a share
// that exists.

func (s *service) shareRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "GET " + client.SharesPath, Action: access.See, Filtered: true,
		Summary: "List the shares of the volumes that the sender may see.",
		Handler: operation.Get(func(ctx context.Context, _ *operation.Input) (client.ShareList, error) {
			return s.host.Server.Shares().List(ctx, s.host.Server.Scope(ctx).HasVolume), nil
		}),
	}, {
		Pattern: "GET " + sharePath, Action: access.See,
		Summary: "Show a volume's share, and what its gateways do.",
		Handler: operation.Get(func(ctx context.Context, in *operation.Input) (client.ShareStatus, error) {
			return aboutShare(ctx, s, in.Target, func(id record.VolumeID) (client.ShareStatus, error) { return s.host.Server.Shares().Show(ctx, id) })
		}),
	}, {
		Name: "share create", Events: []client.EventKind{client.EventShareCreated},
		Pattern: "PUT " + sharePath, Action: access.Share, Changes: true, Forwardable: true, Lookup: operation.ConfirmedLookup,
		Summary:   "Export a volume by NFS, iSCSI or NVMe/TCP. A share with an address needs the right manage-shares.",
		Query:     []operation.Parameter{operation.DryRun, operation.NoMajority, clientsStopped, noWait, existsOK},
		Overrides: []operation.Parameter{operation.NoMajority, clientsStopped},
		Handler:   operation.OnVolume(s.putShare),
		Needs: operation.InBody(func(q *client.ShareSettings, n *operation.Needs) {
			n.Right(access.ManageShares, sharespec.NeedsAdmin(&client.ShareSpec{Address: q.Address, Port: q.Port}))
		}),
	}, {
		Name: "share set", Events: []client.EventKind{client.EventShareChanged},
		Pattern: "PATCH " + sharePath, Action: access.Share, Changes: true,
		Summary:   "Change who may use a share. A share with an address needs the right manage-shares.",
		Query:     []operation.Parameter{operation.DryRun, operation.NoMajority},
		Overrides: []operation.Parameter{operation.NoMajority},
		Handler:   shareCommand(s, patchShare),
	}, {
		Name: "share move", Events: []client.EventKind{client.EventShareMoved},
		Pattern: "POST /v1/volumes/{name}/share/move", Action: access.Share, Changes: true,
		Summary: "Hand a share to another gateway. A share with an address needs the right manage-shares.",
		Handler: shareCommand(s, (*provision.Service).Move),
	}, {
		Name: "share stop", Events: []client.EventKind{client.EventShareStopped},
		Pattern: "POST /v1/volumes/{name}/share/stop", Action: access.Share, Changes: true, Forwardable: true, Lookup: operation.ConfirmedLookup,
		Summary: "Stop serving a share, and keep its settings. A share with an address needs the right manage-shares.",
		Handler: operation.OnVolume(func(ctx context.Context, v *volume.Volume, q client.StopShareRequest) (client.ShareReport, error) {
			return s.host.Server.Shares().Stop(ctx, v, q)
		}),
		Needs: operation.InBody(func(q *client.StopShareRequest, n *operation.Needs) {
			n.Right(access.Override, q.Disconnect, q.NoMajority)
		}),
	}, {
		Name: "share start", Events: []client.EventKind{client.EventShareStarted},
		Pattern: "POST /v1/volumes/{name}/share/start", Action: access.Share, Changes: true, Forwardable: true, Lookup: operation.ConfirmedLookup,
		Summary: "Serve a stopped share again. A share with an address needs the right manage-shares.",
		Handler: operation.OnVolume(func(ctx context.Context, v *volume.Volume, q client.StartShareRequest) (client.ShareReport, error) {
			return s.host.Server.Shares().Start(ctx, v, q)
		}),
		Needs: operation.InBody(func(q *client.StartShareRequest, n *operation.Needs) {
			n.Right(access.Override, q.ClientsStopped, q.NoMajority)
		}),
	}, {
		Name: "share remove", Events: []client.EventKind{client.EventShareRemoved},
		Pattern: "DELETE " + sharePath, Action: access.Share, Changes: true,
		Summary:   "Remove a share, but not its volume. A share with an address needs the right manage-shares.",
		Query:     []operation.Parameter{operation.DryRun, operation.NoMajority, disconnect},
		Overrides: []operation.Parameter{operation.NoMajority, disconnect},
		Handler:   shareCommand(s, deleteShare),
	}}
}

// shareCommand returns the Handler of a command about an existing share. Any server runs it, so that a share can be
// removed while its volume has no master.
func shareCommand[Body any](s *service, do func(*provision.Service, context.Context, record.VolumeID, Body) (client.ShareReport, error)) operation.Handler {
	return operation.AboutVolume(func(ctx context.Context, t operation.Target, q Body) (client.ShareReport, error) {
		return aboutShare(ctx, s, t, func(id record.VolumeID) (client.ShareReport, error) { return do(s.host.Server.Shares(), ctx, id, q) })
	}, nil)
}

// aboutShare runs do with the target's id. do may deny that the share exists only if this server can know.
func aboutShare[Report any](ctx context.Context, s *service, t operation.Target, do func(record.VolumeID) (Report, error)) (none Report, err error) {
	id, err := s.sharedVolume(ctx, t)
	if err != nil {
		return none, err
	}
	keys := []directory.Key{directory.VolumeKey(id), sharemeta.ShareKey(id)}
	return operation.UnlessIgnorant(ctx, s.host, "the volume has a share", keys, func() (Report, error) { return do(id) })
}

// sharedVolume returns the id of the volume that a request means. If no master has confirmed the name, the directory
// decides.
func (s *service) sharedVolume(ctx context.Context, t operation.Target) (record.VolumeID, error) {
	if !t.ID.IsZero() {
		return t.ID, nil
	}
	stale := s.host.Server.Directory().Refresh(ctx, nil, t.Name)
	holders := slices.DeleteFunc(slices.Clone(s.host.Server.Directory().Metadata().Holders(t.Name)), func(v directory.Volume) bool { return !v.Opens(t.Name) })
	few, lacking := errors.AsType[*directory.NoMajorityError](stale)
	switch {
	case len(holders) == 1:
		return holders[0].ID, nil
	case len(holders) > 1:
		return t.ID, fault.Because(client.CauseAmbiguous, finding.Errorf("%w: several volumes have the name %q; see `%v`", replica.ErrRefused, t.Name, finding.Run("status")))
	case lacking: // --no-majority would not help
		return t.ID, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: server %s knows no volume %q, but may have missed it: %s; %s", replica.ErrRefused, s.host.Server.ID(), t.Name, few.Reason(), few.Next()))
	case stale != nil:
		return t.ID, stale
	}
	return t.ID, fmt.Errorf("%w: the cluster has no volume %q", server.ErrNotFound, t.Name)
}
