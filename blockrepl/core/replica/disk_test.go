package replica

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

func TestEveryServerReportsAPeersLowSpace(t *testing.T) {
	const mib = 1 << 20
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	short := wire.Disk{Free: 120 * mib, Need: 400 * mib, Path: "/srv"}
	b := c.node("b")
	b.step(Space{Free: 1 << 40, Disk: short})
	c.run()
	seen := func(at string) (d wire.Disk) {
		for _, p := range c.node(at).r.Status(c.now).Peers {
			if p.Server == b.id {
				d = p.Disk
			}
		}
		return d
	}
	for _, at := range []string{"a", "c"} {
		if got := seen(at); got != short {
			t.Errorf("%s knows %+v of b's disk, want %+v", at, got, short)
		}
	}
	c.kill("c")
	c.start("c")
	if got := seen("c"); got != short {
		t.Errorf("after a restart c knows %+v of b's disk, want %+v", got, short)
	}
	near := short
	near.Free += 2 * mib
	b.step(Space{Free: 1 << 40, Disk: near})
	c.run()
	if got := seen("a"); got != short {
		t.Errorf("a heard of 2 MiB more: %+v", got)
	}
	near.Free = near.Need
	b.step(Space{Free: 1 << 40, Disk: near})
	c.run()
	if got := seen("a"); got != near {
		t.Errorf("a knows %+v after space was made, want %+v", got, near)
	}
}
