package bubble

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/journal/record"
)

func (g *gateways) exported() gateway.Share {
	return guarded(g, func() gateway.Share { return g.only().definition })
}

func (g *gateways) wantNoAddress() {
	if n := guarded(g, func() int { return len(g.only().addresses) }); n > 0 {
		g.errorf("%d gateways have the share's address", n)
	}
}

// Bug: after a rollback, the command that `share remove` prints let a waiting client continue on the old data.
func TestWaitingClientOfAShareMeetsOnlyItsOwnData(t *testing.T) {
	withShare(t, "a,b,c", func(g *gateways) {
		serial, target := " --serial "+g.exported().Serial, " --target "+g.exported().Target
		create := createShareLine("files")
		remove := func() {
			g.wantServed("", time.Minute, 1)
			g.mustRun("b", "share remove files --disconnect")
			g.with(func() { clear(g.served) })
		}
		g.mustRun("b", "snapshot create files@old")
		g.mustRun("b", "share move files")
		remove()
		g.wantRefusal(create+serial, "--clients-stopped")
		g.wantRefusal(create+target, "--clients-stopped")
		g.mustRun("b", "volume clone files@old copy")
		g.wantRefusal(createShareLine("copy")+serial, "--clients-stopped")
		g.mustRun("b", create+serial+target+" --clients-stopped")
		remove()
		g.wantRefusal(create+serial+target, "--clients-stopped")
		g.mustRun("b", create)
	})
}

// Bug: a client that was suspended before `share stop` continued on other data.
func TestShareWithoutConnectionsMayHaveASuspendedClient(t *testing.T) {
	withShare(t, "a,b,c", func(g *gateways) {
		g.mustRun("b", "snapshot create files@old")
		g.with(func() { g.asleep = true })
		time.Sleep(time.Minute)
		g.mustRun("b", "share stop files")
		g.with(func() { clear(g.served) })
		g.mustRun("b", "share start files --dry-run")
		g.mustRun("b", "snapshot rollback files@old --yes")
		g.wantRefusal("share start files", "suspended")
	})
}

// Bug: a forgotten session continued on a disk with the target of a dormant share, also after that share's end.
func TestTargetOfADormantShareIsRefused(t *testing.T) {
	create := func(volume string) string {
		return strings.Replace(createShareLine(volume), ".200/", ".201/", 1) + " --no-wait"
	}
	remember := func(g *gateways, share *client.Share) {
		g.at("a", func(_ context.Context, s *server.Server) { s.Shares().Remember(s.Volume("restored").UUID(), share) })
		time.Sleep(5 * time.Second)
	}
	for name, end := range map[string]func(*gateways){
		"still dormant":         func(*gateways) {},
		"removed":               func(g *gateways) { g.mustRun("b", "share remove restored") },
		"removed at the source": func(g *gateways) { remember(g, nil) },
		"replaced": func(g *gateways) {
			g.mustRun("b", create("restored"))
			g.mustRun("b", "share remove restored --disconnect")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withShare(t, "a,b,c", func(g *gateways) {
				dormant := g.exported().Share
				dormant.Serial = strings.Repeat("f", 32)
				dormant.Target = "iqn.2026-01.com.example:lost"
				g.mustRun("a", "volume create restored 1MiB --servers a,b,c")
				g.mustRun("a", "volume create copy 1MiB --servers a,b,c")
				remember(g, &dormant)
				end(g)
				target := " --target " + dormant.Target
				g.wantRefusal(create("copy")+target, "--clients-stopped")
				g.wantRefusal(create("restored")+target, "--clients-stopped")
				g.mustRun("b", create("restored")+target+" --clients-stopped")
			})
		})
	}
}

func TestShareLeavesItsAddressToAStranger(t *testing.T) {
	withShare(t, "a,b,c", func(g *gateways) {
		wantFinding := func(kind string) {
			time.Sleep(15 * time.Second)
			if a := g.runAt("b", "status --json"); a.status == 0 || !strings.Contains(a.stdout, kind) || !strings.Contains(a.stdout, "the stranger") {
				g.errorf("the status lacks %s: %+v", kind, a)
			}
		}
		g.with(func() { g.stranger = true })
		wantFinding("share-address-conflict")
		const name = "iqn.2026-01.example:new"
		g.with(func() { g.hosts[0].declines = name })
		g.wantRefusal("share set files --initiator "+name, "on a, spoiled on purpose")
		g.wantServed("a", 0, 0)
		g.hosts[0].end(true)
		wantFinding("share-unserved")
		g.wantNoAddress()
		g.with(func() { g.stranger = false })
		time.Sleep(time.Minute)
		g.wantServed("", 2*time.Minute, 1)
	})
}

// The volume has a majority, but the cluster has none at first.
func TestSupersededShareFallsSilentAndBecomesDormant(t *testing.T) {
	withSpareGateways(t, "a,b", 3, func(g *gateways) {
		g.mustRun("b", createShareLine("files"))
		g.wantServed("a", 0, 1)
		for _, m := range g.machines[2:] {
			m.crash(0)
		}
		time.Sleep(3 * peerTimeout)
		g.at("a", func(ctx context.Context, s *server.Server) {
			v := s.Volume("files")
			state := writers.Standby{Phase: writers.Superseded, Family: v.UUID(), Successor: &writers.Successor{Volume: record.VolumeID{1}, Cluster: "south", Generation: 1}}
			if _, err := v.CommitStandby(ctx, state, writers.NoCommand, nil); err != nil {
				g.errorf("supersede the volume: %v", err)
			}
		})
		time.Sleep(2 * time.Second)
		g.wantNoAddress()
		g.bootAll()
		if !g.eventually(time.Minute, func() bool {
			list, _ := g.host("c").admin().Shares(g.ctx)
			return len(list.Shares) == 0 && len(list.Dormant) == 1 && list.Dormant[0].Serial == g.exported().Serial
		}) {
			g.errorf("the share has not become dormant")
		}
	})
}

func TestChangeOfAShareIsCheckedAndAwaited(t *testing.T) {
	withShare(t, "a,b,c", func(g *gateways) {
		const set, name = "share set files --initiator ", "iqn.2026-01.example:new"
		g.with(func() { g.hosts[0].declines = name })
		wantWarning := func() {
			if a := g.mustRun("b", set+name+" --dry-run"); !strings.Contains(a.stdout, "warning: not every gateway") {
				g.errorf("no warning in %+v", a)
			}
		}
		wantWarning()
		g.with(func() { g.hosts[1].declines, g.hosts[2].declines = name, name })
		g.wantRefusal(set+name, "no gateway could start")
		g.with(func() { g.hosts[0].declines = "" })
		wantWarning()

		g.with(func() { g.hosts[1].declines, g.hosts[0].updatedAt = "", time.Now().Add(2*time.Second) })
		if a := g.mustRun("b", set+name); !strings.Contains(a.stdout, "on c, spoiled") || !slices.Contains(g.exported().Initiators, name) {
			g.errorf("after %+v, the export has %+v", a, g.exported())
		}

		g.with(func() { g.hosts[0].updatedAt = time.Now().Add(time.Hour) })
		if a := g.host("b").shell(g.ctx, set+name+"er"); a.status == 0 || !strings.Contains(a.stderr, "gateway a says: spoiled") {
			g.errorf("a change that the gateway cannot apply: %+v", a)
		}
		g.with(func() { g.hosts[0].updatedAt = time.Time{} })
		g.mustRun("b", set+name+"er")
		g.wantServed("a", 0, 0)
	})
}
