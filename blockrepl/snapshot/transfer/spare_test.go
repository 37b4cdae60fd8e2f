package transfer

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
)

// sparing is a volume that keeps the last Spare.
type sparing struct {
	Volume
	last replica.Spare
}

func (v *sparing) Post(ev replica.Event) { v.last = ev.(replica.Spare) }

// Bug: a snapshot was given up before its fetch had begun, because other volumes took five minutes for theirs.
func TestResyncWaitsForAFetchThatIsQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runner := jobs.New(slog.New(slog.DiscardHandler))
		runner.Start()
		defer runner.Stop()
		v := &sparing{}
		k := &Manager{v: v}
		for range 2 { // the first job takes the only slot
			k.fetching = runner.Add(jobs.Kind{Name: "fetch", Offered: true, Limit: func() int { return 1 }}, nil)
			k.fetching.Offer(0, func(ctx context.Context) error { <-ctx.Done(); return nil })
		}
		s := draining("lacks lacks has")
		s.roster.InSync = s.roster.InSync[:1]
		s.peers = []replica.PeerStatus{{Server: c, State: health.Probe, Reason: health.Fact(health.WhySpared)}}
		k.spare(s)
		time.Sleep(2 * resyncDelayMax)
		if k.spare(s); slices.Contains(v.last.Except, c) {
			t.Error("the resync of c begins")
		}
	})
}
