package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `server cordon` and `server uncordon`, the status and the metrics. Does: validates and reports. Goes to:
// package membership.

func (d *API) cordon(ctx context.Context, q client.CordonRequest) (r client.CordonReport, err error) {
	switch seconds := q.MaintenanceSeconds; {
	case q.All == (len(q.Servers) > 0):
		return r, fmt.Errorf("%w: either name the servers, or select all", server.ErrBadRequest)
	case seconds < 0 || seconds > int64(client.MaintenanceMax.Seconds()) || q.Undo && seconds != 0 || q.All && !q.Undo && seconds == 0:
		return r, fmt.Errorf("%w: a maintenance of %d seconds: want at most %v, some with all, and none with undo", server.ErrBadRequest, seconds, client.MaintenanceMax)
	}
	r, err = d.server.Membership().Cordon(ctx, q, d.server.Wall())
	if errors.Is(err, membership.ErrNoServer) {
		return r, fmt.Errorf("%w: %w; `blockrepl server list` names the servers", server.ErrNotFound, err)
	}
	if err != nil || q.DryRun {
		return r, err
	}
	for _, s := range r.Servers {
		e := client.StateChange{Kind: client.EventCordoned, Text: "server " + s.Server + " is " + s.Text(), Args: map[string]string{"server": s.Server}}
		switch {
		case q.Undo && q.All:
			e.Kind, e.Text = client.EventUncordoned, "server "+s.Server+" is no longer in maintenance"
		case q.Undo:
			e.Kind, e.Text = client.EventUncordoned, "server "+s.Server+" is open to new copies again"
		case q.MaintenanceSeconds > 0:
			e.Kind, e.Args["until"] = client.EventMaintenance, s.MaintenanceUntil.Format(time.RFC3339)
		}
		d.opt.Logger.Info("command done", "command", string(e.Kind), "peer", s.Server)
		d.server.Emit(e)
	}
	return r, nil
}

// addCordons completes a survey from this server's directory, which also knows the servers that are down.
func (d *API) addCordons(servers []client.ServerStatus, reports []overview.Report) {
	now, closed := d.server.Wall(), false
	for i := range servers {
		id, _ := record.ParseServerID(servers[i].Server) // zero has no entry
		servers[i].Cordon = membership.CordonAt(d.server.Membership().Entry(id), now)
		closed = closed || servers[i].Closed()
	}
	for i := range servers {
		older := func(r overview.Report) bool { return r.Server.Server == servers[i].Server && !r.KnowsCordons }
		servers[i].IgnoresCordons = closed && slices.ContainsFunc(reports, older)
	}
}

// shortfall returns the warning for a new volume with that many members, if only cordons keep it from having three.
func (d *API) shortfall(name string, q *client.CreateRequest, members int) string {
	for _, e := range d.server.Directory().Table().Servers() {
		if members == 2 && len(q.Servers) == 0 && e.Cordon.Lasting && !e.Door {
			return fmt.Sprintf("%s is cordoned, so %s has two copies and no witness, and does not fail over by itself; "+
				"for a third vote: blockrepl volume member add %[2]s %[1]s --witness, then: blockrepl volume set %[2]s on_degraded=majority", e.ID, name)
		}
	}
	return ""
}

func (d *API) exportCordons(out exporter) {
	now := d.server.Wall()
	for _, e := range d.server.Directory().Table().Servers() {
		c := membership.CordonAt(e, now)
		if c.Closed() || e.ID == d.server.ID() {
			out := out.with("server", e.ID.String())
			out.gauge("server_cordoned", truth(c.Closed()), "1 for each server that is cordoned or in maintenance, even if it is down; 0 for this one otherwise.")
			out.gauge("server_maintenance_end_timestamp_seconds", timestamp(c.MaintenanceUntil), "When the maintenance of such a server ends; 0: it is in none.")
		}
	}
}
