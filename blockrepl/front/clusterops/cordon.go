package clusterops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `server cordon` and `server uncordon`. Does: validates and reports. Goes to: package membership.

func (s *service) cordon(ctx context.Context, q client.CordonRequest) (client.CordonReport, error) {
	r, err := s.changeCordons(ctx, q)
	if err == nil && q.Undrain {
		r.Undrained, err = s.endDrains(ctx, &q)
	}
	return r, err
}

// endDrains ends the drains of the named servers, unless q is a dry run, and returns those servers. An error has
// CodeIncomplete, because the cordons have ended before.
func (s *service) endDrains(ctx context.Context, q *client.CordonRequest) (ended []string, err error) {
	for _, named := range s.host.PollStatus(ctx, "").Servers {
		if !named.Draining || !slices.Contains(q.Servers, named.Server) {
			continue
		}
		if !q.DryRun {
			if _, err := s.host.Server.Healer().Drain(ctx, client.DrainRequest{Server: named.Server, Undo: true}); err != nil {
				return ended, &client.CommandError{Code: client.CodeIncomplete, Text: fmt.Sprintf("%s is still being drained: %v", named.Server, err)}
			}
		}
		ended = append(ended, named.Server)
	}
	return ended, nil
}

func (s *service) changeCordons(ctx context.Context, q client.CordonRequest) (r client.CordonReport, err error) {
	switch seconds := q.MaintenanceSeconds; {
	case q.All == (len(q.Servers) > 0):
		return r, fmt.Errorf("%w: either name the servers, or select all", server.ErrBadRequest)
	case q.Undrain && (!q.Undo || q.All):
		return r, fmt.Errorf("%w: the field undrain needs the fields undo and servers", server.ErrBadRequest)
	case seconds < 0 || seconds > int64(client.MaintenanceMax.Seconds()):
		return r, fmt.Errorf("%w: a maintenance can last for up to %.0f days", server.ErrBadRequest, client.MaintenanceMax.Hours()/24)
	case q.Undo && seconds != 0 || q.All && !q.Undo && seconds == 0:
		return r, fmt.Errorf("%w: the field all needs a time of maintenance, and the field undo allows none", server.ErrBadRequest)
	}
	var check func() error
	var outages []overview.Outage
	if q.MaintenanceSeconds > 0 && !q.All {
		poll, reports := s.host.PollReports(ctx)
		check = func() error {
			s.host.Server.Membership().AddCordons(poll.Servers, s.host.Server.Wall())
			s.dropFinishedMaintenances(poll.Servers, reports)
			outages = overview.Outages(&poll, q.Servers)
			if len(outages) == 0 || q.AcceptOutage {
				return nil
			}
			return refuseOutages(&poll, q.Servers, outages)
		}
	}
	r, err = s.host.Server.Membership().Cordon(ctx, q, s.host.Server.Wall(), check)
	r.Stopping = namesOfOutages(outages)
	if errors.Is(err, membership.ErrNoServer) {
		return r, finding.Errorf("%w: %w; `%v` names the servers", server.ErrNotFound, err, finding.Run("server list"))
	}
	if err != nil || q.DryRun {
		return r, err
	}
	for _, cordoned := range r.Servers {
		e := client.StateChange{Kind: client.EventCordoned, Text: "server " + cordoned.Server + " is " + wording.CordonText(cordoned.Cordon), Args: map[string]string{"server": cordoned.Server}}
		switch {
		case q.Undo && q.All:
			e.Kind = client.EventUncordoned
			e.Text = "server " + cordoned.Server + " is no longer in maintenance"
		case q.Undo:
			e.Kind = client.EventUncordoned
			e.Text = "server " + cordoned.Server + " is open to new copies again"
		case q.MaintenanceSeconds > 0:
			e.Kind = client.EventMaintenance
			e.Args["until"] = cordoned.MaintenanceUntil.Format(time.RFC3339)
		}
		s.host.Log.Info("command done", "command", string(e.Kind), "peer", cordoned.Server)
		s.host.Server.Emit(e)
	}
	if !q.Undo && !q.All {
		for i := range s.host.Plugs {
			if await := s.host.Plugs[i].Cordoned; await != nil {
				await(ctx, &r, q.Servers)
			}
		}
	}
	return r, nil
}

// dropFinishedMaintenances clears the maintenance of each server that has restarted since its maintenance was
// announced. It changes only the slice servers, and not the directory. So a script that takes the servers down one by
// one need not uncordon each before it goes on to the next.
func (s *service) dropFinishedMaintenances(servers []client.ServerStatus, reports []overview.Report) {
	for i := range servers {
		id, _ := record.ParseServerID(servers[i].Server) // an invalid name yields the zero id, which has no entry
		version := s.host.Server.Membership().Entry(id).Cordon.Version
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
			steps = append(steps, fmt.Sprintf("end the maintenance of %s with `%v`", s.Server, finding.Run("server uncordon", s.Server)))
		}
	}
	if v := poll.ClusterVolume(first.Volume); v == nil || v.State != client.StateHealthy {
		steps = append(steps, "wait until `"+finding.Run("status").Text+"` is healthy")
	}
	if len(steps) > 0 {
		return fault.Because(client.CauseNeedsOverride, fmt.Errorf("%s; first %s; or add --accept-outage", text, strings.Join(steps, ", then ")))
	}
	return fault.Because(client.CauseNeedsOverride, fmt.Errorf("%s; if its clients can wait, add --accept-outage", text))
}
