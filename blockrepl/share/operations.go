package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/provision"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the routes of shares; the status and the metrics. Does: passes the commands on, and adds the shares to
// those reports. Goes to: package provision.
//
// Whoever may see a volume may see its share. An operator may manage the shares that have a port from the cluster's
// range, as the CSI driver does. All other shares need the right ManageShares, which package provision checks for a share
// that exists.

func (d *API) shareRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "GET " + client.SharesPath, Action: access.See, Filtered: true,
		Summary: "List the shares of the volumes that the sender may see.",
		Handler: get(func(r *http.Request) (client.ShareList, error) {
			return d.server.Shares().List(r.Context(), d.server.Scope(r.Context()).HasVolume), nil
		}),
	}, {
		Pattern: "GET /v1/volumes/{name}/share", Action: access.See,
		Summary: "Show a volume's share, and what its gateways do.",
		Handler: get(func(r *http.Request) (client.ShareStatus, error) {
			id, err := d.sharedVolume(r.Context(), operation.InputOf(r.Context()).Target)
			if err != nil {
				return client.ShareStatus{}, err
			}
			return d.server.Shares().Show(r.Context(), id)
		}),
	}, {
		Name:    "share create",
		Pattern: "POST /v1/volumes/{name}/share/create", Action: access.Share, Changes: true, Secret: true, Forwardable: true, Lookup: operation.ConfirmedLookup,
		Summary: "Export a volume by NFS, iSCSI or NVMe/TCP. A share with an address needs the right manage-shares.",
		Handler: operation.OnVolume(func(ctx context.Context, v *volume.Volume, q client.CreateShareRequest) (client.ShareReport, error) {
			return d.server.Shares().Create(ctx, v, q)
		}),
		Needs: operation.InBody(func(q *client.CreateShareRequest, n *operation.Needs) {
			n.Right(access.ManageShares, sharespec.NeedsAdmin(&q.ShareSpec))
			n.Right(access.Override, q.NoMajority)
		}),
	}, {
		Name:    "share set",
		Pattern: "POST /v1/volumes/{name}/share/set", Action: access.Share, Changes: true, Secret: true,
		Summary: "Change who may use a share. A share with an address needs the right manage-shares.",
		Handler: shareCommand(d, (*provision.Service).Set),
		Needs:   operation.InBody(func(q *client.SetShareRequest, n *operation.Needs) { n.Right(access.Override, q.NoMajority) }),
	}, {
		Name:    "share move",
		Pattern: "POST /v1/volumes/{name}/share/move", Action: access.Share, Changes: true,
		Summary: "Hand a share to another gateway. A share with an address needs the right manage-shares.",
		Handler: shareCommand(d, (*provision.Service).Move),
	}, {
		Name:    "share remove",
		Pattern: "POST /v1/volumes/{name}/share/remove", Action: access.Share, Changes: true,
		Summary: "Remove a share, but not its volume. A share with an address needs the right manage-shares.",
		Handler: shareCommand(d, (*provision.Service).Remove),
		Needs: operation.InBody(func(q *client.RemoveShareRequest, n *operation.Needs) {
			n.Right(access.Override, q.Disconnect, q.NoMajority)
		}),
	}}
}

// shareCommand returns the Handler of a command about an existing share. Any server runs it, so that a share can be
// removed while its volume has no master.
func shareCommand[Body any](d *API, do func(*provision.Service, context.Context, record.VolumeID, Body) (client.ShareReport, error)) operation.Handler {
	return operation.AboutVolume(func(ctx context.Context, t operation.Target, q Body) (client.ShareReport, error) {
		id, err := d.sharedVolume(ctx, t)
		if err != nil {
			return client.ShareReport{}, err
		}
		return do(d.server.Shares(), ctx, id, q)
	}, nil)
}

// sharedVolume returns the id of the volume that a request means. If no master has confirmed the name, the directory
// decides.
func (d *API) sharedVolume(ctx context.Context, t operation.Target) (record.VolumeID, error) {
	if !t.ID.IsZero() {
		return t.ID, nil
	}
	stale := d.server.Directory().Refresh(ctx, nil, t.Name)
	holders := where(d.server.Directory().Metadata().Holders(t.Name), func(v directory.Volume) bool { return v.Opens(t.Name) })
	few, lacking := errors.AsType[*directory.NoMajorityError](stale)
	switch {
	case len(holders) == 1:
		return holders[0].ID, nil
	case lacking: // --no-majority would not help
		return t.ID, fmt.Errorf("%w: server %s knows no volume %q, but may have missed it: %s; %s", replica.ErrRefused, d.server.ID(), t.Name, few.Reason(), few.Next())
	case stale != nil:
		return t.ID, stale
	}
	return t.ID, fmt.Errorf("%w: the cluster has no volume %q", server.ErrNotFound, t.Name)
}

// unlessShared wraps a command that replaces a volume's content, so that it refuses a volume with a share.
func unlessShared[Body, Report any](d *API, do func(context.Context, *volume.Volume, Body) (Report, error)) func(context.Context, *volume.Volume, Body) (Report, error) {
	return func(ctx context.Context, v *volume.Volume, q Body) (none Report, err error) {
		if err := d.server.Shares().CheckUnshared(v); err != nil {
			return none, err
		}
		return do(ctx, v, q)
	}
}

// addSharesToStatus adds the shares to st, and marks the servers that ignore them.
func (d *API) addSharesToStatus(st *client.ClusterStatus, list *client.ShareList) {
	st.Shares = list.Shares
	st.DormantShares = list.Dormant
	if len(list.Shares) == 0 {
		return
	}
	old := roster.Strings(d.server.Projects().OldServers())
	for i := range st.Servers {
		if s := &st.Servers[i]; slices.Contains(old, s.Server) {
			s.IgnoresShares = true
			addTrouble(s, "it runs release 0.4.0, so a share stops while that server is its volume's master, and other clients can write to the volume there",
				"upgrade blockrepl on server "+s.Server+", or remove the shares")
		}
	}
}

// addSharesToList marks the volumes that have a share.
func (d *API) addSharesToList(list *client.VolumeList) {
	t := d.server.Directory().Metadata()
	for i := range list.Volumes {
		v := &list.Volumes[i]
		if share := t.ShareEntry(parseUUID(v.UUID)).Definition; share != nil {
			v.Share = share.Kind
		}
	}
}

// exportShares exports the shares whose volumes this server leads. Only the master knows what their gateways do.
func (d *API) exportShares(e exporter) {
	for _, s := range d.server.Shares().Led() {
		e := e.with("volume", s.Volume).with("protocol", string(s.Kind))
		e.Gauge("share_served", operation.OneIf(s.State == client.ShareServed), "1 if a gateway serves the volume's share.")
		e.Gauge("share_gateways", float64(len(s.Able())), "Gateways that could serve the share, including the one that does.")
		e.Gauge("share_clients", float64(len(s.Clients)), "Clients that are connected to the share.")
	}
}
