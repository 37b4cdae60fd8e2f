package bubble

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

func TestStoppedShareIsRolledBackAndKeepsItsState(t *testing.T) {
	withShare(t, "a,b,c", func(g *gateways) {
		g.mustRun("b", "snapshot create files@old")
		g.wantRefusal("share stop files", "add --disconnect")
		g.mustRun("b", "share stop files --disconnect")
		time.Sleep(10 * time.Second)
		if guarded(g, func() bool { return len(g.only().addresses)+g.only().takes > 0 }) {
			g.errorf("a gateway serves the stopped share")
		}
		g.mustRun("b", "share start files")
		g.wantServed("a", time.Minute, 1)

		g.mustRun("b", "share stop files --disconnect")
		g.mustRun("b", "snapshot rollback files@old --yes")
		g.wantRefusal("share start files", "--clients-stopped")
		g.with(func() { g.only().data = nil })
		g.mustRun("b", "share start files --clients-stopped")
		g.wantServed("a", time.Minute, 1) // the export checks the state
	})
}

func TestStatusTellsWhatOnlyTheGatewayKnows(t *testing.T) {
	withShare(t, "a,b,c", func(g *gateways) {
		wantFinding := func(status int, kind string) {
			time.Sleep(2 * time.Second)
			if a := g.runAt("b", "status --json"); a.status != status || !strings.Contains(a.stdout, `"`+kind+`"`) {
				g.errorf("got %+v, want status %d with %s", a, status, kind)
			}
		}
		for _, c := range []struct {
			space  client.ShareSpace
			status int
			kind   string
		}{
			{client.ShareSpace{UsedBytes: 91 << 30, FreeBytes: 9 << 30, FreeInodes: 100}, 0, "share-filling"},
			{client.ShareSpace{UsedBytes: 100 << 30, FreeInodes: 100}, 4, "share-full"},
			{client.ShareSpace{FreeBytes: 100 << 30, UsedInodes: 100}, 4, "share-full"},
		} {
			g.with(func() { g.hosts[0].space = &c.space })
			wantFinding(c.status, c.kind)
		}
		g.with(func() { g.hosts[0].spoiled = true })
		g.wantServed("", 5*time.Second, 1)
		time.Sleep(time.Minute) // by now the master trusts the gateway again
		wantFinding(0, "share-trouble")
	})
}

func TestGatewaysOfASharedVolumeFenceEachOther(t *testing.T) {
	withGateways(t, "a,b,c", func(g *gateways) {
		g.mustRun("a", "volume create claim 16MiB --shared --servers a,b,c")
		g.mustRun("b", "share create claim --nfs --port 20500")
		old := g.wantServed("a", 0, 1)
		wake := old.hang()
		g.with(func() { old.unplugged = true })
		time.Sleep(8 * time.Second)
		g.wantServed("", 6*time.Second, 1)
		// Let the old holder's kernel write once more.
		g.with(func() {
			old.unplugged = false
			old.share = &servedShare{addresses: map[*shareHost]time.Time{old.shareHost: time.Now().Add(time.Minute)}}
		})
		select {
		case <-old.lost:
		case <-time.After(10 * time.Second):
			g.errorf("the old holder can still write")
		}
		wake()
		if err := old.state.Store(g.ctx, nil); !errors.Is(err, gateway.ErrLost) {
			g.errorf("the old holder's store: got %v", err)
		}
	})
}
