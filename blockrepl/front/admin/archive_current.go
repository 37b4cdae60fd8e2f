package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: backup wait and backup status. Does: has the volume's master confirm that it still leads, and only then
// reads the newest number and the state of the archive. Goes to: JSON.

// currentBackupRoute asks a volume's master for its newest record number and the state of the volume's backup.
var currentBackupRoute = relay.Route[relay.None, client.CurrentBackup]{Path: "GET /peer/volumes/{name}/current-backup"}

func (d *API) serveCurrentBackup(w http.ResponseWriter, r *http.Request, v *volume.Volume) error {
	roster := v.State().Roster
	master := cmp.Or(roster.Master(), d.server.ID())
	current, err := currentBackupRoute.On(v.Name(), v.UUID()).Call(r.Context(), d.server.Relay, master, relay.None{})
	if isType[*relay.UnsupportedError](err) {
		http.NotFound(w, r) // Answer as a master of release 0.4.0 would, so that the client falls back on another request.
		return nil
	}
	if err != nil {
		return err
	}
	// The master reports no archive, for example because its image is suspect. Use this server's view of the archive.
	if current.Archive == nil && v.Archived() != nil {
		if _, err := v.Confirm(r.Context()); err != nil {
			return err
		}
		current.Archive = v.Archived()
	}
	if d.server.Scope(r.Context()).Limited() {
		forgetHolders(current.Archive)
	}
	answer(w, current)
	return nil
}

func (d *API) confirmBackup(ctx context.Context, _ relay.None) (client.CurrentBackup, error) {
	v, err := d.server.Host().Called(ctx)
	if err != nil {
		return client.CurrentBackup{}, err
	}
	precondition, err := v.Confirm(ctx)
	if err != nil {
		return client.CurrentBackup{}, err
	}
	if precondition.Epoch.Server != d.server.ID() { // a slave may lack the newest records
		return client.CurrentBackup{}, fmt.Errorf("%w: server %s is no longer the master of %s", replica.ErrRefused, d.server.ID(), v.Name())
	}
	number := max(precondition.AsOf, v.State().Committed)
	return client.CurrentBackup{Server: d.server.ID().String(), UUID: v.UUID().String(), Number: uint64(number), Archive: v.CheckArchived(ctx)}, nil
}

func (d *API) pendingRemovals(r *http.Request) (out client.PendingRemovals, _ error) {
	scope := d.server.Scope(r.Context())
	pending, obstacle := d.server.Host().Archiving.PendingRemovals()
	for _, v := range pending {
		if scope.HasBackup(v.ID, v.Project) {
			out.Volumes = append(out.Volumes, cmp.Or(v.Name, v.ID.String()))
		}
	}
	if obstacle != nil && len(out.Volumes) > 0 && !scope.Limited() { // the error may name a volume of another project
		out.Failure = obstacle.Error()
	}
	return out, nil
}
