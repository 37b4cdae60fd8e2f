package arbiter

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a gateway, through the admin API. Does: passes its reports on to the masters, and wakes it when it should
// report. Goes to: lead.go on the masters.

// reportersKept is how long a server remembers a gateway that neither reports nor waits.
const reportersKept = 3 * election.WaitMax

// These routes work without TLS, as the directory does. They carry no secrets.
var (
	reportRoute = relay.Route[batch, []election.Order]{Path: "/peer/gateways/report", Plain: true}
	promptRoute = relay.Route[[]uint64, relay.None]{Path: "/peer/gateways/prompt", Plain: true}
)

// batch holds a gateway's reports for one master.
type batch struct {
	election.Sender
	Reports []election.Report `json:"reports"`
}

// reporter is a gateway's process that reports to this server.
type reporter struct {
	last            election.Request
	heardAt, usedAt time.Duration
	prompts         uint64
	prompted        chan struct{} // closed and replaced at each prompt
	proposals       []*proposal   // that it has not answered yet
}

func (r *reporter) prompt() {
	r.prompts++
	close(r.prompted)
	r.prompted = make(chan struct{})
}

// reporterLocked returns the reporter of a process, and adds it if it is new.
func (s *Service) reporterLocked(process uint64) (*reporter, error) {
	now := s.host.Monotonic()
	r := s.reporters[process]
	if r == nil {
		maps.DeleteFunc(s.reporters, func(_ uint64, r *reporter) bool { return now-r.usedAt > reportersKept })
		if len(s.reporters) >= election.GatewaysMax {
			return nil, fmt.Errorf("%w: %d gateways report to server %s already", replica.ErrRefused, len(s.reporters), s.host.ID)
		}
		r = &reporter{prompts: 1, prompted: make(chan struct{})}
		s.reporters[process] = r
	}
	r.usedAt = now
	return r, nil
}

// heardLocked returns the reporters that have reported within the given time, by name.
func (s *Service) heardLocked(within time.Duration) (list []*reporter) {
	now := s.host.Monotonic()
	for _, r := range s.reporters {
		if r.last.Number != 0 && now-r.heardAt < within {
			list = append(list, r)
		}
	}
	slices.SortFunc(list, func(a, b *reporter) int {
		return cmp.Or(cmp.Compare(a.last.Gateway, b.last.Gateway), cmp.Compare(a.last.Process, b.last.Process))
	})
	return list
}

// Report answers a gateway's report. It waits at most callTimeout for the masters.
func (s *Service) Report(ctx context.Context, q election.Request) (reply election.Reply, err error) {
	q.Gateway = cmp.Or(q.Gateway, s.host.ID.String())
	if err := election.CheckName(q.Gateway); err != nil {
		return reply, fmt.Errorf("%w: %w", relay.ErrBadRequest, err)
	}
	if !s.dir.Merged() { // its list of shares may be empty, and the gateway would withdraw them all
		return reply, fmt.Errorf("%w: server %s has yet to fetch the cluster's directory from a majority", replica.ErrRefused, s.host.ID)
	}
	reply.Gateway = q.Gateway
	if reply.Proposals, err = s.note(&q); err != nil {
		return reply, err
	}
	d := s.shares()
	reply.Digest = d.digest
	if q.Definitions != d.digest {
		reply.Definitions = d.list
	}
	reply.Orders = s.askMasters(ctx, &q, d)
	return reply, nil
}

// note keeps a gateway's last report, takes its verdicts, and returns the proposals that it has yet to judge.
func (s *Service) note(q *election.Request) (open []election.Proposal, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, err := s.reporterLocked(q.Process)
	if err != nil {
		return nil, err
	}
	if q.Number > r.last.Number {
		r.last = *q
		r.heardAt = r.usedAt
	}
	for _, verdict := range q.Verdicts {
		if i := slices.IndexFunc(r.proposals, func(p *proposal) bool { return p.ID == verdict.ID }); i >= 0 {
			r.proposals[i].verdict <- verdict
			r.proposals = slices.Delete(r.proposals, i, i+1)
		}
	}
	for _, p := range r.proposals {
		open = append(open, p.Proposal)
	}
	return open, nil
}

// askMasters sends each master the reports on its shares, and returns the orders.
func (s *Service) askMasters(ctx context.Context, q *election.Request, d *definitions) (orders []election.Order) {
	from := q.Sender
	from.Server = s.host.ID.String()
	from.Stopping = from.Stopping || s.stopping.Load()
	reports := map[record.ServerID][]election.Report{}
	for _, r := range q.Reports {
		if id, defined := d.ids[r.VolumeID]; defined {
			master := s.masterOf(id)
			reports[master] = append(reports[master], r)
		}
	}
	masters := slices.SortedFunc(maps.Keys(reports), record.ServerID.Compare)
	for _, r := range relay.AskAll(ctx, masters, func(ctx context.Context, to record.ServerID) ([]election.Order, error) {
		return reportRoute.Within(callTimeout).Call(ctx, s.host.Relay, to, batch{from, reports[to]})
	}) {
		orders = append(orders, r.Answer...) // a gateway that gets no order falls silent, which is all that an error could tell it
	}
	return orders
}

// isCordoned reports whether shares should leave a server.
func (s *Service) isCordoned(server string) bool {
	id, _ := record.ParseServerID(server) // an invalid name yields the zero id, which has no entry
	e, _ := s.dir.Metadata().Server(id)
	return e.Draining || membership.CordonAt(e, s.host.Wall()).Closed()
}

// Wait returns when a gateway has had another number of prompts than it knows, or after election.WaitMax.
func (s *Service) Wait(ctx context.Context, known election.Prompts) (election.Prompts, error) {
	ctx, cancel := context.WithTimeout(ctx, election.WaitMax)
	defer cancel()
	for {
		count, prompted, err := s.promptsOf(known.Process)
		if err != nil || count != known.Count {
			return election.Prompts{Process: known.Process, Count: count}, err
		}
		select {
		case <-prompted:
		case <-ctx.Done():
			return known, nil
		case <-s.host.Running.Done():
			return known, volume.ErrStopped
		}
	}
}

func (s *Service) promptsOf(process uint64) (count uint64, prompted <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, err := s.reporterLocked(process)
	if err != nil {
		return 0, nil, err
	}
	return r.prompts, r.prompted, nil
}

func (s *Service) servePrompt(_ context.Context, processes []uint64) (relay.None, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, process := range processes {
		if r := s.reporters[process]; r != nil {
			r.prompt()
		}
	}
	return relay.None{}, nil
}

// promptAll makes all gateways of this server report at once.
func (s *Service) promptAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.heardLocked(reportersKept) {
		r.prompt()
	}
}

// prompt makes gateways of any server report at once. A lost prompt only delays a gateway until its next report.
func (s *Service) prompt(list []election.Sender) {
	processes := map[string][]uint64{}
	for _, g := range list {
		if !slices.Contains(processes[g.Server], g.Process) {
			processes[g.Server] = append(processes[g.Server], g.Process)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(processes)) {
		to, _ := record.ParseServerID(name) // that server has written it
		s.host.Jobs.Go(func(ctx context.Context) {
			_, _ = promptRoute.Within(election.ReportEvery).Call(ctx, s.host.Relay, to, processes[name])
		})
	}
}
