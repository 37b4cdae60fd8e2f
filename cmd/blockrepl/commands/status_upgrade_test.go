package commands

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

func TestStatusNamesTheServersThatAreNotUpgraded(t *testing.T) {
	atCluster(t, func(o operator) {
		const unfinished = "the upgrade is unfinished"
		o.Kill(2)
		a := o.Servers[0]
		status := func() string {
			_, out := o.try("status")
			return out
		}
		if out := status(); strings.Contains(out, unfinished) {
			t.Errorf("all servers have this release, but the status is:\n%s", out)
		}
		c := a.Membership().Entry(o.Addrs[2].ID)
		c.Version++
		c.Wire = wire.OldestVersion
		o.Must(nil, a.Directory().Commit(o.T.Context(), false, c.Entry()))
		wantAll(t, status(), unfinished, "upgrade blockrepl on server c")
	})
}
