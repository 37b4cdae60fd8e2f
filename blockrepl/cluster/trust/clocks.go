package trust

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	core "github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// A revocation covers the certificates issued up to some time, and is never taken back. A clock that is far ahead would
// lock a name out until that time, and one that is far behind would miss certificates. So no single clock decides.

// clockWait bounds the question for the peers' clocks.
const clockWait = time.Second

// now returns the cluster's time, and whether most of the servers that answer agree on it.
func (g *Guard) now(ctx context.Context) (time.Time, bool) {
	ctx, cancel := context.WithTimeout(ctx, clockWait)
	defer cancel()
	var all sync.WaitGroup
	peers := g.opt.Peers()
	clocks := make([]time.Time, len(peers))
	for i, p := range peers {
		if p.Linked && !p.Older {
			all.Go(func() { clocks[i], _ = g.opt.WallOf(ctx, p.ID) }) // a silent server has no say
		}
	}
	all.Wait()
	return agreedTime(g.opt.Wall(), slices.DeleteFunc(clocks, time.Time.IsZero))
}

// agreedTime returns own if that is near the median of all clocks, and otherwise the median. Of two middle clocks it
// takes the later, which revokes more.
func agreedTime(own time.Time, others []time.Time) (now time.Time, agreed bool) {
	all := slices.SortedFunc(slices.Values(append(slices.Clone(others), own)), time.Time.Compare)
	now, near := all[len(all)/2], 0
	for _, t := range all {
		if t.Sub(now).Abs() < skewMax {
			near++
		}
	}
	if own.Sub(now).Abs() < skewMax {
		now = own
	}
	return now, 2*near > len(all)
}

// checkIssued refuses a new machine's certificate from the future, whose replacement would lock the id out until then.
func (g *Guard) checkIssued(ctx context.Context, c core.Certificate) error {
	if now, _ := g.now(ctx); c.Issued.Sub(now) >= skewMax {
		return fmt.Errorf("the new certificate is dated %s, but most servers say that it is %s: correct the clock of the CA's host",
			c.Issued.Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return nil
}
