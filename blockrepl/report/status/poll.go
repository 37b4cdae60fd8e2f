package status

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: GET /v1/status?cluster, on any server. Does: fetches the peers' reports in parallel over the
// links, with a short timeout. Goes to: package overview, which merges them.

// StatusOf returns the local status of one volume.
func (d *Reporter) StatusOf(ctx context.Context, q volume.StatusQuery) client.Status {
	st := d.about()
	if v, ok := d.Volume(ctx, q.Volume); ok {
		// Skip the space of a failed volume, because its disk may hang.
		if local := d.server.Volume(v.Name); local != nil && bool(q.Space) && v.State != client.StateFailed {
			v.Space = local.Space()
		}
		st.Volumes = append(st.Volumes, v)
	}
	return st
}

// scope says which servers a poll asks, and about which volumes.
type scope struct {
	reportQuery
	peers  []record.ServerID
	detail string // the name of the volume that gets its full status
	// silent holds the peers that have not answered in time, with their errors. A poll adds to the map, and does not
	// ask the peers that are already in it.
	silent map[record.ServerID]error
}

// wholeCluster returns the scope of all servers and volumes.
func (d *Reporter) wholeCluster(detail string) *scope {
	return &scope{peers: d.server.Others(), detail: detail, silent: map[record.ServerID]error{}}
}

// PollNamed returns the status of the volumes that q names, by asking their members. If the members' answers do not
// account for every volume, it asks all servers, because another server may have a copy, or an image that it has found.
func (d *Reporter) PollNamed(ctx context.Context, q client.StatusQuery) (st client.ClusterStatus) {
	wanted, members, known := selectNamed(d.server.Directory().Metadata(), q.Volumes)
	all := d.wholeCluster(q.Detail)
	all.Volumes = wanted
	settled := false
	if known && !q.AllServers {
		st, _ = d.poll(ctx, &scope{reportQuery{Volumes: wanted, Brief: true}, d.othersAmong(members), q.Detail, all.silent})
		settled = overview.AccountsFor(&st, q.Volumes)
	}
	if !settled {
		st = d.pollAllServers(ctx, all)
	}
	unwanted := func(name, uuid string) bool {
		return !slices.Contains(q.Volumes, name) && !slices.Contains(q.Volumes, uuid)
	}
	st.Volumes = slices.DeleteFunc(st.Volumes, func(v client.VolumeStatus) bool { return unwanted(v.Name, v.UUID) })
	st.ClusterVolumes = slices.DeleteFunc(st.ClusterVolumes, func(v client.ClusterVolume) bool { return unwanted(v.Name, v.UUID) })
	return st
}

// PollAll is like PollStatus, for the status command and the page. It also lists the limited doors (proxies that are
// not members), and reports wrong clocks.
func (d *Reporter) PollAll(ctx context.Context, detail string) client.ClusterStatus {
	return d.pollAllServers(ctx, d.wholeCluster(detail))
}

// PollForMetrics is like PollAll, but takes the clocks from their last comparison. It reports false if the poll was cut
// short, because such a poll takes running servers for absent.
func (d *Reporter) PollForMetrics(ctx context.Context) (client.ClusterStatus, bool) {
	ctx, cancel := context.WithTimeout(ctx, scrapeWait)
	defer cancel()
	st := d.PollStatus(ctx, "")
	d.addClocksAndDoors(&st, d.server.Clocks().LastOffsets())
	return st, ctx.Err() == nil
}

func (d *Reporter) pollAllServers(ctx context.Context, of *scope) client.ClusterStatus {
	var clocks map[record.ServerID]trust.Offset
	var compared sync.WaitGroup
	compared.Go(func() { clocks = d.server.Clocks().Offsets(ctx) })
	var few *directory.NoMajorityError
	compared.Go(func() { few = d.server.Directory().Doubt(ctx) })
	st, _ := d.poll(ctx, of)
	compared.Wait()
	if few != nil && slices.ContainsFunc(st.Servers, func(s client.ServerStatus) bool { return !s.Runs() }) {
		st.Incomplete = few.Reason() + "; " + few.Next()
	}
	d.addClocksAndDoors(&st, clocks)
	return st
}

// addClocksAndDoors adds the wrong clocks, the limited doors and the outdated releases to st. It asks no server.
func (d *Reporter) addClocksAndDoors(st *client.ClusterStatus, clocks map[record.ServerID]trust.Offset) {
	for i := range st.Servers {
		id, _ := record.ParseServerID(st.Servers[i].Server)
		if off, wrong := clocks[id]; wrong {
			noteClock(&st.Servers[i], off)
		}
	}
	if d.opt.LimitedDoors != nil {
		st.Servers = append(st.Servers, d.opt.LimitedDoors()...)
	}
	// A refused server is left out, because its refusal names the right order of upgrades.
	refused := func(id record.ServerID) bool { return d.server.Host().Links.Advice(id).Text != "" }
	behind := roster.Strings(slices.DeleteFunc(d.server.Directory().View().Behind(), refused))
	for i := range st.Servers {
		noteRelease(&st.Servers[i], behind)
	}
}

// noteRelease adds to a server's status that it needs an upgrade. behind lists the servers of an earlier release.
func noteRelease(s *client.ServerStatus, behind []string) {
	switch {
	case slices.Contains(behind, s.Server):
		finding.AddToServer(s, finding.New(finding.UnfinishedUpgrade, "the upgrade is unfinished, because this server has an earlier release",
			finding.Manual("upgrade blockrepl on server "+s.Server)))
	case len(s.OnlyVolumes)+len(s.OnlyProjects) > 0 && wire.IsTooOld(s.Version):
		finding.AddToServer(s, finding.New(finding.ServerTrouble, "the servers refuse this door's clients, because its release is too old",
			finding.Manual("upgrade blockrepl on door "+s.Server+" to "+wire.PreviousRelease+" or later")))
	}
}

// noteClock adds to a server's status that its clock is wrong, and advises synchronizing it.
func noteClock(s *client.ServerStatus, off trust.Offset) {
	next := fmt.Sprintf("synchronize the clock of server %s, for example with NTP", s.Server)
	if !off.Of.IsZero() {
		next = fmt.Sprintf("either may be wrong: synchronize the clocks of servers %s and %s, for example with NTP", off.Of, s.Server)
	}
	s.ClockAheadSeconds = off.Ahead.Round(time.Second).Seconds()
	finding.AddToServer(s, finding.New(finding.WrongClock, "its clock is "+off.String(), finding.Manual(next)))
}

// PollStatus collects the status of all servers and volumes. Unresponsive servers are listed as such. The volume
// named detail also gets the full status from its authoritative server.
func (d *Reporter) PollStatus(ctx context.Context, detail string) client.ClusterStatus {
	out, _ := d.poll(ctx, d.wholeCluster(detail))
	return out
}

// PollReports implements operation.Front.
func (d *Reporter) PollReports(ctx context.Context) (client.ClusterStatus, []overview.Report) {
	return d.poll(ctx, d.wholeCluster(""))
}

// poll is like PollStatus, but asks only about the servers and volumes in the scope. It also returns the servers'
// reports from which it built the status.
func (d *Reporter) poll(ctx context.Context, of *scope) (client.ClusterStatus, []overview.Report) {
	whole := of.Volumes.isAll()
	if whole && clock.Take(ctx, d.pollSlots) == nil {
		defer func() { <-d.pollSlots }()
	}
	soon, cancel := context.WithTimeout(ctx, pollWait)
	defer cancel()
	before := d.server.Directory().Metadata()
	additions := make([]func(*client.ClusterStatus), len(d.host.Plugs))
	wanted := func(name string, id record.VolumeID) bool { return of.Volumes.has(name, id.String()) }
	var asking sync.WaitGroup
	for i, p := range d.host.Plugs {
		if p.Poll != nil {
			asking.Go(func() { additions[i] = p.Poll(soon, wanted) })
		}
	}
	own, reports, away := d.ask(soon, of)
	asking.Wait()
	list := append([]overview.Report{}, reports...)
	out := client.ClusterStatus{Status: own, Servers: overview.Servers(list, away), ClusterVolumes: overview.Volumes(own.Server, list)}
	d.addAbsences(&out, before, &of.reportQuery)
	d.server.Membership().AddCordons(out.Servers, d.server.Wall())
	for i := range out.Servers {
		s := &out.Servers[i]
		if s.InMaintenance() && s.Next == relay.NoLinkAdvice {
			explainMaintenance(s)
		} else if id, err := record.ParseServerID(s.Server); err == nil && !s.Runs() && s.Next != "" && !d.server.Passes(id) {
			// A partial poll adds this advice only if a volume is unreachable without the server, because
			// otherwise the advice depends on volumes that were not polled.
			if whole || overview.IsMissed(&out, s.Server) {
				amendAbsence(s, func(f *client.Finding) { f.Next = finding.Join("; ", f.Next, overview.IfGone(&out, s.Server)) })
			}
		}
	}
	d.markConflicts(&out)
	for i, p := range d.host.Plugs {
		if add := additions[i]; add != nil {
			add(&out)
		}
		if p.ClusterStatus != nil {
			p.ClusterStatus(ctx, &out, reports, whole)
		}
	}
	if !of.Brief {
		for _, p := range d.host.Plugs {
			if p.Compare != nil {
				p.Compare(&out, reports)
			}
		}
		out.Capacity = capacity.Of(&out)
		if !whole {
			out.Capacity.Loss = nil // the forecast for a lost server needs the copies of all volumes
		}
	}
	if v := out.ClusterVolume(of.detail); v != nil {
		v.Detail = d.detail(ctx, &own, v)
	}
	return out, reports
}

// explainMaintenance rewrites the reason and the advice for a server that is down during its announced maintenance.
func explainMaintenance(s *client.ServerStatus) {
	amendAbsence(s, func(f *client.Finding) {
		f.Text = "the server is away for its maintenance: " + f.Text
		f.Next = finding.Advise("start the server when the work is done, then: %v", finding.Run("server uncordon", s.Server))
	})
}

// amendAbsence changes the finding that says why a server has sent no report.
func amendAbsence(s *client.ServerStatus, amend func(*client.Finding)) {
	list := slices.Clone(s.Findings)
	for i := range list {
		if list[i].Kind == finding.ServerDown || list[i].Kind == finding.ServerNotAsked {
			amend(&list[i])
		}
	}
	finding.SetServer(s, list)
}

// ask collects the reports of this server and the others. away lists the servers that sent none.
func (d *Reporter) ask(ctx context.Context, of *scope) (own client.Status, reports []overview.Report, away []client.ServerStatus) {
	var replies relay.Replies[overview.Report]
	var asking sync.WaitGroup
	asking.Go(func() {
		replies = relay.AskAll(ctx, of.peers, func(ctx context.Context, to record.ServerID) (overview.Report, error) {
			return d.askReport(ctx, to, of)
		})
	})
	own, report := d.report(ctx, &of.reportQuery)
	asking.Wait()
	reports = append(reports, report)
	for _, r := range replies {
		if r.Err == nil {
			reports = append(reports, r.Answer)
		}
	}
	direct := reports
	for _, r := range replies {
		if r.Err == nil {
			continue
		}
		if errors.Is(r.Err, context.DeadlineExceeded) {
			of.silent[r.From] = r.Err
		} else if by, ok := linked(direct, r.From); ok {
			if far, err := farReportRoute.On(r.From.String(), record.VolumeID{}).Call(ctx, d.server.Relay, by, relay.None{}); err == nil {
				reports = append(reports, far)
				continue
			}
		}
		away = append(away, d.absent(r.From, r.Err))
	}
	for i := range reports {
		reports[i].Volumes = slices.DeleteFunc(reports[i].Volumes, func(w overview.Word) bool { return !of.Volumes.has(w.Name, w.UUID) })
	}
	return own, reports, away
}

// askReport returns a peer's report.
func (d *Reporter) askReport(ctx context.Context, to record.ServerID, of *scope) (overview.Report, error) {
	if err := of.silent[to]; err != nil {
		return overview.Report{}, err
	}
	if !of.Volumes.isAll() {
		return selectedReportRoute.Call(ctx, d.server.Relay, to, of.reportQuery)
	}
	return reportRoute.Call(ctx, d.server.Relay, to, relay.None{})
}

// linked finds among the reports a peer that has a link to server id, so that this server can reach id through that
// peer.
func linked(reports []overview.Report, id record.ServerID) (by record.ServerID, ok bool) {
	for _, r := range reports[1:] {
		if r.Reaches(id.String()) {
			by, err := record.ParseServerID(r.Server.Server)
			return by, err == nil
		}
	}
	return by, false
}

// absent explains why a server did not report.
func (d *Reporter) absent(id record.ServerID, err error) client.ServerStatus {
	last := d.server.Membership().Entry(id)
	st := client.ServerStatus{Server: id.String(), Place: last.Place, Tags: last.Tags, Draining: last.Draining, Door: last.Door,
		Listed: !d.server.Membership().MayHideVolumes(id)}
	why := err.Error()
	next := finding.None
	if self := d.server.ID(); d.server.Membership().Entry(self).State == directory.Retired {
		why = fmt.Sprintf("that server no longer admits server %s, which is retired: stop blockrepl on this host", self)
	} else if e, ok := errors.AsType[*relay.UnreachableError](err); ok {
		why = e.Why
		next = finding.Manual(e.Next)
		st.Linked = e.Linked
		if trouble, _ := d.server.Host().Links.Status(id); trouble != "" {
			if remedy := d.server.Host().Links.Advice(id); remedy.Text != "" {
				next = remedy
			}
			why = trouble
		}
	} else if errors.Is(err, context.DeadlineExceeded) {
		why = fmt.Sprintf("server %s has a link, but did not answer within %v", id, pollWait)
		next = finding.Manual("see whether that server's host is overloaded, or a disk there hangs")
	} else if e, ok := errors.AsType[*client.CommandError](err); ok {
		// The server answered with an error, so it runs, but is busy or still starting.
		why = e.Text
		next = finding.Manual(e.Next)
	} else if e, ok := errors.AsType[*relay.UnknownError](err); ok {
		why = e.Text
		next = finding.Manual(e.Next)
	}
	finding.SetAbsent(&st, why, next)
	d.server.Trust().Explain(&st, id)
	return st
}

// detail fetches a volume's full status from its authoritative server, or returns nil if that fails.
func (d *Reporter) detail(ctx context.Context, own *client.Status, v *client.ClusterVolume) *client.VolumeStatus {
	if v.Server == own.Server {
		return own.Volume(v.Name)
	}
	id, err := record.ParseServerID(v.Server)
	if err != nil {
		return nil
	}
	st, err := volume.StatusRoute.Within(pollWait).Call(ctx, d.server.Relay, id, volume.StatusQuery{Volume: v.Name})
	if err != nil {
		return nil
	}
	return st.Volume(v.Name)
}
