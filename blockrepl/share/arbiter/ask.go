package arbiter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `share create` and `share remove`. Does: asks every server about the gateways that report to it. Goes to:
// those gateways, in the answers to their reports.

const (
	// verdictWait bounds one wait for the gateways' verdicts. A longer wait would delay `share create` just after a gateway
	// has died.
	verdictWait = 10 * time.Second
	// busyWait bounds how long Check waits for gateways that are still judging, while no other gateway could serve the share.
	// A gateway loads kernel modules for its verdict, which is slow on a busy host.
	busyWait = 2 * time.Minute
	// noVerdict is the obstacle of a gateway that neither judges nor reports. Other servers compare the text.
	noVerdict = "it does not answer"
)

var (
	// proposalRoute carries a share's secret, but so does the directory, which needs no TLS either.
	proposalRoute = relay.Route[election.Definition, []opinion]{Path: "/peer/gateways/proposal", Plain: true}
	usersRoute    = relay.Route[record.VolumeID, []string]{Path: "/peer/gateways/users", Plain: true}
)

// proposal is a election.Proposal to one gateway.
type proposal struct {
	election.Proposal
	verdict chan election.Verdict // has room for the one verdict
}

// opinion is a gateway's verdict with its name.
type opinion struct {
	client.ShareGateway
	InUse bool `json:"in_use,omitempty"`
	Busy  bool `json:"busy,omitempty"` // the gateway keeps reporting, but has no verdict yet
}

func (s *Service) linked() []record.ServerID { return s.dir.View().Where(directory.Seen.Linked) }

// Check asks the running gateways whether they could serve a share that the directory does not have yet. It fails if any
// gateway finds the share's address in use.
func (s *Service) Check(ctx context.Context, proposed client.Share, secret client.ShareSecret) (list []client.ShareGateway, err error) {
	definition := s.proposalOf(proposed, secret)
	began := s.host.Monotonic()
	opinions := s.propose(ctx, definition)
	// An encrypted share is created even if no gateway could serve it yet.
	for !proposed.Encrypted && isUndecided(opinions) && ctx.Err() == nil && s.host.Monotonic()-began < busyWait {
		opinions = s.propose(ctx, definition)
	}
	for _, o := range opinions {
		if o.InUse {
			return nil, fmt.Errorf("%w: the address %s is in use: gateway %s gets an answer from it; choose an address that no host has",
				replica.ErrRefused, proposed.Address.Addr(), o.Name)
		}
		list = append(list, o.ShareGateway)
	}
	slices.SortStableFunc(list, func(a, b client.ShareGateway) int { return cmp.Compare(a.Name, b.Name) })
	return list, ctx.Err()
}

func (s *Service) proposalOf(share client.Share, secret client.ShareSecret) election.Definition {
	listed, _ := s.dir.Metadata().Volume(directory.ParseUUID(share.VolumeID))
	return election.Definition{Share: share, Secret: secret, SizeBytes: listed.Size}
}

// propose returns the opinions that the gateways of all servers have within verdictWait.
func (s *Service) propose(ctx context.Context, definition election.Definition) (opinions []opinion) {
	for _, r := range proposalRoute.Within(verdictWait+callTimeout).All(ctx, s.host.Relay, s.linked(), definition) {
		opinions = append(opinions, r.Answer...)
	}
	return opinions
}

// isUndecided reports whether the creation of a share depends on a gateway that is still judging.
func isUndecided(opinions []opinion) bool {
	return slices.ContainsFunc(opinions, func(o opinion) bool { return o.Busy }) &&
		!slices.ContainsFunc(opinions, func(o opinion) bool { return o.Obstacle == "" || o.InUse })
}

// serveProposal has the gateways of this server judge a share.
func (s *Service) serveProposal(ctx context.Context, definition election.Definition) (list []opinion, err error) {
	ctx, cancel := context.WithTimeout(ctx, verdictWait)
	defer cancel()
	s.mu.Lock()
	asked := slices.DeleteFunc(s.heardLocked(2*election.IdleReportEvery), func(r *reporter) bool { return r.last.Stopping })
	proposals := make([]*proposal, len(asked))
	for i, r := range asked {
		proposals[i] = s.proposeLocked(r, election.Proposal{Definition: definition})
	}
	s.mu.Unlock()
	for i, r := range asked {
		verdict, judged := proposals[i].await(ctx)
		s.mu.Lock()
		r.proposals = slices.DeleteFunc(r.proposals, func(p *proposal) bool { return p == proposals[i] })
		o := opinion{ShareGateway: client.ShareGateway{Name: r.last.Gateway, Server: s.host.ID.String()}, InUse: verdict.InUse}
		o.Busy = !judged && s.host.Monotonic()-r.heardAt < verdictWait
		s.mu.Unlock()
		switch {
		case judged:
			o.Obstacle = election.Text(verdict.Obstacle)
		case o.Busy:
			o.Obstacle = "it has not finished checking its host; see whether modprobe hangs there"
		default:
			o.Obstacle = noVerdict
		}
		if !verdict.Skipped {
			list = append(list, o)
		}
	}
	return list, nil
}

// proposeLocked numbers a proposal, and sends it to a gateway until the caller removes it from r.proposals.
func (s *Service) proposeLocked(r *reporter, q election.Proposal) *proposal {
	s.proposed++
	q.ID = s.proposed
	p := &proposal{q, make(chan election.Verdict, 1)}
	r.proposals = append(r.proposals, p)
	r.prompt()
	return p
}

func (p *proposal) await(ctx context.Context) (_ election.Verdict, judged bool) {
	select {
	case verdict := <-p.verdict:
		return verdict, true
	case <-ctx.Done():
	}
	if len(p.verdict) > 0 {
		return <-p.verdict, true
	}
	return election.Verdict{}, false
}

// AwaitWithdrawal returns once no gateway holds the volume of a share that was removed. A gateway that does not report, or
// whose server has no link, is not waited for: it loses the address by itself, and withdraws when it returns.
func (s *Service) AwaitWithdrawal(ctx context.Context, id record.VolumeID) error {
	for {
		var open []string
		for _, r := range usersRoute.Within(callTimeout).All(ctx, s.host.Relay, s.linked(), id) {
			if r.Err != nil {
				open = append(open, fmt.Sprintf("server %s does not answer", r.From))
			}
			for _, name := range r.Answer {
				open = append(open, "gateway "+name+" has not withdrawn it")
			}
		}
		if len(open) == 0 {
			return nil
		}
		if !clock.Sleep(ctx, pollEvery) {
			return errors.New(strings.Join(open, "; "))
		}
	}
}

// serveUsers returns the gateways of this server that still report on a volume's share.
func (s *Service) serveUsers(_ context.Context, id record.VolumeID) (names []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.heardLocked(election.Lease) {
		if slices.ContainsFunc(r.last.Reports, func(report election.Report) bool { return report.VolumeID == id.String() }) {
			names = append(names, r.last.Gateway)
		}
	}
	return names, nil
}
