package bubble

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
)

func TestShareFollowsItsLeaseAndReportsAnExpiredClient(t *testing.T) {
	withGateways(t, "a,b,c", func(g *gateways) {
		wantLease := func(want time.Duration) {
			if got := guarded(g, func() time.Duration { return g.only().definition.Lease() }); got != want {
				g.errorf("the export has a lease of %v, want %v", got, want)
			}
		}
		g.mustRun("a", "volume create home 16MiB --servers a,b,c")
		g.mustRun("b", "share create home --nfs --address 10.0.0.200/24 --allow 10.0.0.0/24 --lease 2m")
		g.wantServed("a", 0, 1)
		wantLease(2 * time.Minute)
		g.wantRefusal("share set home --lease 5s", "10s to 10m")
		g.mustRun("b", "share set home --lease 30s")
		g.wantServed("a", 0, 0)
		wantLease(30 * time.Second)

		g.with(func() {
			g.only().expired = []election.Expiry{{Client: "web1", Address: shareClient.Client.Addr(), Reason: "it was silent"}}
		})
		g.wantServed("a", 0, 0)
		got := g.eventsOf(client.EventShareClientExpired)
		if len(got) != 1 || got[0].Volume != "home" || got[0].Args["client"] != "web1" || got[0].Args["address"] != "10.0.0.99" {
			g.errorf("the events are %+v", got)
		}
	})
}
