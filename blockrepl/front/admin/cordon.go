package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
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
		return r, fmt.Errorf("%w: a maintenance of %d seconds: want at most %v; the field all needs a time, and the field undo allows none", server.ErrBadRequest, seconds, client.MaintenanceMax)
	}
	var check func() error
	var outages []overview.Outage
	if q.MaintenanceSeconds > 0 && !q.All {
		poll, reports := d.poll(ctx, d.wholeCluster(""))
		check = func() error {
			d.addCordons(poll.Servers)
			d.dropFinishedMaintenances(poll.Servers, reports)
			outages = overview.Outages(&poll, q.Servers)
			if len(outages) == 0 || q.AcceptOutage {
				return nil
			}
			return refuseOutages(&poll, q.Servers, outages)
		}
	}
	r, err = d.server.Membership().Cordon(ctx, q, d.server.Wall(), check)
	r.Stopping = namesOfOutages(outages)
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
			e.Kind = client.EventUncordoned
			e.Text = "server " + s.Server + " is no longer in maintenance"
		case q.Undo:
			e.Kind = client.EventUncordoned
			e.Text = "server " + s.Server + " is open to new copies again"
		case q.MaintenanceSeconds > 0:
			e.Kind = client.EventMaintenance
			e.Args["until"] = s.MaintenanceUntil.Format(time.RFC3339)
		}
		d.opt.Logger.Info("command done", "command", string(e.Kind), "peer", s.Server)
		d.server.Emit(e)
	}
	if !q.Undo && !q.All {
		r.SharesLeft = d.server.Gateways().AwaitMoves(ctx, q.Servers)
	}
	return r, nil
}

// dropFinishedMaintenances clears the maintenance of each server that has restarted since its maintenance was
// announced. It changes only the slice servers, and not the directory. So a script that takes the servers down one by
// one need not uncordon each before it goes on to the next.
func (d *API) dropFinishedMaintenances(servers []client.ServerStatus, reports []overview.Report) {
	for i := range servers {
		id, _ := record.ParseServerID(servers[i].Server) // an invalid name yields the zero id, which has no entry
		version := d.server.Membership().Entry(id).Cordon.Version
		isBack := func(r overview.Report) bool {
			return r.Server.Server == servers[i].Server && r.CordonAtStart == version
		}
		if slices.ContainsFunc(reports, isBack) {
			servers[i].MaintenanceUntil = time.Time{}
		}
	}
}

func namesOfOutages(outages []overview.Outage) (names []string) {
	for _, o := range outages {
		names = append(names, o.Volume)
	}
	return names
}

// refuseOutages returns the error for a maintenance that would stop volumes. The error explains the first outage, and
// how to avoid it.
func refuseOutages(poll *client.ClusterStatus, leaving []string, outages []overview.Outage) error {
	first := outages[0]
	text := fmt.Sprintf("volume %s would stop without %s, because %s", first.Volume, strings.Join(leaving, " and "), first.Why)
	if len(outages) > 1 {
		text += "; these volumes would stop too: " + units.Some(namesOfOutages(outages[1:]), 10)
	}
	var steps []string
	for _, s := range poll.Servers {
		if slices.Contains(first.Missing, s.Server) && !s.Runs() {
			steps = append(steps, "start "+s.Server)
		}
		if slices.Contains(first.Missing, s.Server) && s.InMaintenance() {
			steps = append(steps, fmt.Sprintf("end the maintenance of %s with `blockrepl server uncordon %[1]s`", s.Server))
		}
	}
	if v := poll.ClusterVolume(first.Volume); v == nil || v.State != client.StateHealthy {
		steps = append(steps, "wait until `blockrepl status` is healthy")
	}
	if len(steps) > 0 {
		return fmt.Errorf("%s; first %s; or add --accept-outage", text, strings.Join(steps, ", then "))
	}
	return fmt.Errorf("%s; if its clients can wait, add --accept-outage", text)
}

// explainMaintenance rewrites the reason and the advice for a server that is down during its announced maintenance.
func explainMaintenance(s *client.ServerStatus) {
	amendAbsence(s, func(f *client.Finding) {
		f.Text = "the server is away for its maintenance: " + f.Text
		f.Next = finding.Advise("start the server when the work is done, then: %v", finding.Run("server uncordon", s.Server))
	})
}

// addCordons adds each server's cordon to the result of a poll. It reads this server's directory, which also knows the
// servers that are down.
func (d *API) addCordons(servers []client.ServerStatus) {
	now := d.server.Wall()
	for i := range servers {
		id, _ := record.ParseServerID(servers[i].Server) // an invalid name yields the zero id, which has no entry
		servers[i].Cordon = membership.CordonAt(d.server.Membership().Entry(id), now)
	}
}

// cordonWarning returns a warning if a new volume has got only two members because a server is cordoned. Otherwise it
// returns "".
func (d *API) cordonWarning(name string, q *client.CreateRequest, members int) string {
	for _, e := range d.server.Directory().Metadata().Servers() {
		if members == 2 && len(q.Servers) == 0 && e.Cordon.Lasting && !e.Door {
			return fmt.Sprintf("%s is cordoned, so %s has two copies and no witness, and does not fail over by itself; "+
				"for a third vote: blockrepl volume member add %[2]s %[1]s --witness, then: blockrepl volume set %[2]s on_degraded=majority", e.ID, name)
		}
	}
	return ""
}

func (d *API) exportCordons(out exporter) {
	now := d.server.Wall()
	for _, e := range d.server.Directory().Metadata().Servers() {
		c := membership.CordonAt(e, now)
		if c.Closed() || e.ID == d.server.ID() {
			out := out.with("server", e.ID.String())
			out.Gauge("server_cordoned", operation.OneIf(c.Closed()), "1 for each server that is cordoned or in maintenance, even if it is down; otherwise 0, only for the server that reports.")
			out.Gauge("server_maintenance_end_timestamp_seconds", operation.Timestamp(c.MaintenanceUntil), "When the maintenance of a cordoned server ends; 0: the server is not in maintenance.")
		}
	}
}
