package arbiter

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `share set`. Does: asks the gateways whether they could start the changed share, and waits until the holder
// has applied the change. Goes to: ask.go, and lead.go on the master.

// reviewWait bounds Review. It is short, because the gateways of an existing share have loaded their kernel modules.
const reviewWait = 3 * time.Second

var uptakeRoute = relay.Route[uptakeRequest, election.Uptake]{Path: "/peer/gateways/uptake", Plain: true}

type uptakeRequest struct {
	Volume  record.VolumeID `json:"volume"`
	Version uint64          `json:"version"`
}

// Review returns the gateways that say that they could not start a share after a change, with their reasons.
func (s *Service) Review(ctx context.Context, changed client.Share, secret client.ShareSecret) (unable []client.ShareGateway) {
	ctx, cancel := context.WithTimeout(ctx, reviewWait)
	defer cancel()
	for _, o := range s.propose(ctx, s.proposalOf(changed, secret)) {
		if o.Obstacle != "" && o.Obstacle != noVerdict && !o.Busy {
			unable = append(unable, o.ShareGateway)
		}
	}
	return unable
}

// AwaitUptake returns what has become of a version of a share, once that version is no longer pending or ctx has ended.
func (s *Service) AwaitUptake(ctx context.Context, id record.VolumeID, version uint64) election.Uptake {
	last := election.Uptake{Pending: "no master of the volume answers"}
	for {
		uptake, err := uptakeRoute.Within(callTimeout).Call(ctx, s.host.Relay, s.masterOf(id), uptakeRequest{id, version})
		if err == nil {
			last = uptake
		}
		if last.Pending == "" || !clock.Sleep(ctx, pollEvery) {
			return last
		}
	}
}

func (s *Service) serveUptake(ctx context.Context, q uptakeRequest) (election.Uptake, error) {
	uptake := election.Uptake{Pending: "the volume has no master that serves it"}
	s.decide(ctx, q.Volume, func(l *led) { uptake = l.Uptake(q.Version) })
	return uptake, nil
}
