package trust

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A server that was down may have missed the revocation of a peer. So it asks other peers about each certificate
// once, before it exchanges entries or commands with the holder. It merges nothing from their answers, since any of
// them may be the revoked one.

const (
	// vouchWait bounds the time spent asking other peers about one peer's certificate, and the wait for a link to such
	// a peer just after the start. Half of the peer timeout applies if that is shorter, because the request that waits
	// meanwhile has one whole peer timeout.
	vouchWait = time.Second
	// vouchersMax is the most peers that are asked about a certificate. With three, two honest peers outvote one that
	// lies.
	vouchersMax = 3
)

// verdict is what the other peers have said about a peer's certificate.
type verdict struct {
	serial  string
	refused bool // the peers refused it, so Vouch asks them again next time
}

// refusesRoute asks a peer whether it refuses a certificate.
var refusesRoute = relay.Route[directory.Certificate, bool]{Path: "/peer/refuses"}

// Vouch returns an error if at least half of the other peers that answer refuse the certificate of peer id. If none
// answers, the certificate passes, so that two servers can work alone. A nil certificate passes too.
//
// path is the route of the request that waits for the verdict. A request on refusesRoute always passes, because
// questions about certificates must not wait for each other.
func (g *Guard) Vouch(ctx context.Context, id record.ServerID, cert *x509.Certificate, path string) error {
	if cert == nil || path == refusesRoute.Path {
		return nil
	}
	c := describe(cert)
	g.mu.Lock()
	was := g.verdicts[id]
	g.mu.Unlock()
	if was == (verdict{serial: c.Serial}) {
		return nil
	}
	answers, refusals := g.askVouchers(ctx, id, c)
	if ctx.Err() != nil {
		return fmt.Errorf("ask about the certificate of server %s: %w", id, ctx.Err())
	}
	now := verdict{c.Serial, refusals > 0 && 2*refusals >= answers}
	g.mu.Lock()
	// a concurrent call may have logged it
	was = g.verdicts[id]
	g.verdicts[id] = now
	g.mu.Unlock()
	if !now.refused {
		return nil
	}
	if now != was {
		g.opt.Logger.Warn("another server refuses this peer's certificate, so this server exchanges no commands with the peer", "peer", id.String())
	}
	return fmt.Errorf("another server refuses the certificate of server %s, so this server exchanges no commands with it", id)
}

// askVouchers asks other peers whether they refuse c, the certificate of peer id, and counts their answers. Just after this
// server's start, it first waits for a link to a peer that can answer.
func (g *Guard) askVouchers(ctx context.Context, id record.ServerID, c directory.Certificate) (answers, refusals int) {
	wait := min(vouchWait, g.opt.PeerTimeout/2)
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	peers := g.opt.Peers()
	for len(vouchers(peers, id)) == 0 && slices.ContainsFunc(peers, func(p directory.Seen) bool { return !p.Linked() }) &&
		g.opt.Clock() < g.began+wait && clock.Sleep(ctx, startPoll) {
		peers = g.opt.Peers()
	}
	for _, refused := range refusesRoute.All(ctx, g.opt.Relay, vouchers(peers, id), c).Answers() {
		answers++
		if refused {
			refusals++
		}
	}
	return answers, refusals
}

// vouchers returns the linked peers to ask about the certificate of peer id. It takes those that follow id in the list,
// so that the questions spread over the cluster.
func vouchers(peers directory.View, id record.ServerID) []record.ServerID {
	at := slices.IndexFunc(peers, func(p directory.Seen) bool { return p.ID == id })
	ask := slices.Concat(peers[at+1:], peers[:max(at, 0)]).Where(directory.Seen.Linked)
	return ask[:min(len(ask), vouchersMax)]
}
