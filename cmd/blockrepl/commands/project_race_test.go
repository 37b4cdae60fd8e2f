package commands

import (
	"fmt"
	"sync"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestRenameSeesARunningSnapshot(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("project create shop --volumes shop-* --max-snapshots 1", 0, "")
		o.do("volume create free 1MiB --servers a,b,c", 0, "")
		o.do("snapshot create free@one", 0, "")
		master := o.Servers[0]
		second, err := master.Projects().Grant(o.T.Context(), master.Volume("free"), volume.QuotaChange{Snapshot: "two"})
		o.Must(nil, err)
		o.do("volume rename free shop-a", term.ExitRefused, "project shop has a quota of 1 snapshots")
		second.End(o.T.Context())
		o.do("volume rename free shop-a", 0, "")
		o.wantUse(1, 1, 1)
	})
}

func TestResizeAndRenameNeverPassAQuotaTogether(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("project create shop --volumes shop-* --quota 32MiB", 0, "")
		ctx := o.T.Context()
		for i := range 9 { // each pair of servers
			name := fmt.Sprint("free", i)
			made, err := o.Operator(0).Create(ctx, name, client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b", "c"}})
			o.Must(nil, err)
			var both sync.WaitGroup
			var resized, renamed error
			both.Go(func() {
				_, resized = o.Operator(i/3).ByID(made.UUID).Resize(ctx, name, client.ResizeRequest{SizeBytes: 33 << 20})
			})
			both.Go(func() { _, renamed = o.Operator(i%3).Rename(ctx, name, client.RenameRequest{To: "shop-" + name}) })
			both.Wait()
			if client.CauseOf(resized) != client.CauseOverQuota && client.CauseOf(renamed) != client.CauseOverQuota {
				o.T.Errorf("the resize of %s gives %v, and its rename %v; want the quota to refuse one", name, resized, renamed)
			}
		}
	})
}
