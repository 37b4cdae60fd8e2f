package gateway

import (
	"context"
	"net/netip"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/election"
)

// Comes from: a worker, and the server's proposals for new shares. Does: finds out whether the host could serve a share,
// and whom it reaches. Goes to: the Host.

const (
	// probeTimeout bounds a probe, which should end by itself long before.
	probeTimeout = 3 * time.Second
	// judgingMax bounds the proposals that are judged at once. The server repeats the others.
	judgingMax = 64
)

// inspect checks the host, and probes the addresses.
func (g *gateway) inspect(ctx context.Context, s Share, addresses []netip.Addr) election.Inspection {
	found, _ := g.tryToInspect(ctx, s, addresses) // a probe that fails says nothing about the clients, and must move no share
	return found
}

func (g *gateway) tryToInspect(ctx context.Context, s Share, addresses []netip.Addr) (found election.Inspection, err error) {
	if err := g.Host.Check(s); err != nil {
		return election.Inspection{Obstacle: err.Error()}, nil
	}
	if !s.Address.IsValid() {
		return found, nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	reach, err := g.Host.Probe(ctx, s, addresses)
	switch {
	case err != nil:
		return found, err
	case !reach.Carrier:
		return election.Inspection{Obstacle: "the link to the network " + s.Address.Masked().String() + " is down"}, nil
	}
	return election.Inspection{Own: reach.Own, Probed: true, Answered: reach.Answered}, nil
}

// beginToJudge judges a proposal in the background, unless it is being judged.
func (g *gateway) beginToJudge(ctx context.Context, p election.Proposal) {
	if g.judging[p.ID] || len(g.judging) >= judgingMax {
		return
	}
	g.judging[p.ID] = true
	g.active.Go(func() {
		select {
		case g.verdicts <- g.judge(ctx, &p):
		case <-ctx.Done():
		}
	})
}

func (g *gateway) judge(ctx context.Context, p *election.Proposal) election.Verdict {
	if !g.Serves(p.Definition) {
		return election.Verdict{ID: p.ID, Skipped: true}
	}
	found, err := g.tryToInspect(ctx, p.Definition, []netip.Addr{p.Definition.Address.Addr()})
	if err != nil {
		found.Obstacle = "it cannot find out whether the address is free: " + err.Error()
	}
	return election.Verdict{ID: p.ID, Obstacle: election.Text(found.Obstacle), InUse: len(found.Answered) > 0}
}
