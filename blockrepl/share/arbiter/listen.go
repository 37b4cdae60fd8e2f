package arbiter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `share create` with an earlier share's identity. Does: has one gateway listen for that share's clients. Goes to:
// that gateway, as a proposal.

const listenWait = election.ListenTime + verdictWait

var listenRoute = relay.Route[listenRequest, election.Verdict]{Path: "/peer/gateways/listen", Plain: true}

type listenRequest struct {
	Gateway    string              `json:"gateway"`
	Definition election.Definition `json:"definition"`
}

// Listen returns a client that tries to reach a proposed share, or the zero address if none does within election.ListenTime.
// It asks one gateway at a time, because two would take each other for a stranger.
func (s *Service) Listen(ctx context.Context, proposed client.Share, gateways []client.ShareGateway) (netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*listenWait)
	defer cancel()
	err := errors.New("no gateway is linked")
	for _, g := range gateways {
		if g.Obstacle != "" {
			continue
		}
		server := slices.DeleteFunc(s.linked(), func(id record.ServerID) bool { return id.String() != g.Server })
		q := listenRequest{Gateway: g.Name, Definition: s.proposalOf(proposed, client.ShareSecret{})}
		for _, r := range listenRoute.Within(listenWait+callTimeout).All(ctx, s.host.Relay, server, q) {
			if r.Answer.Listened {
				return r.Answer.Caller, nil
			}
			err = fmt.Errorf("gateway %s: %w", g.Name, cmp.Or(r.Err, errors.New(cmp.Or(election.Text(r.Answer.Obstacle), "it runs 0.5.0"))))
		}
	}
	return netip.Addr{}, err
}

// serveListen has a gateway of this server listen.
func (s *Service) serveListen(ctx context.Context, q listenRequest) (election.Verdict, error) {
	ctx, cancel := context.WithTimeout(ctx, listenWait)
	defer cancel()
	s.mu.Lock()
	heard := s.heardLocked(2 * election.IdleReportEvery)
	i := slices.IndexFunc(heard, func(r *reporter) bool { return r.last.Gateway == q.Gateway && !r.last.Stopping })
	if i < 0 {
		s.mu.Unlock()
		return election.Verdict{Obstacle: noVerdict}, nil
	}
	r := heard[i]
	asked := s.proposeLocked(r, election.Proposal{Definition: q.Definition, Listen: true})
	s.mu.Unlock()
	verdict, judged := asked.await(ctx)
	if !judged {
		verdict.Obstacle = noVerdict
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r.proposals = slices.DeleteFunc(r.proposals, func(p *proposal) bool { return p == asked })
	return verdict, nil
}
