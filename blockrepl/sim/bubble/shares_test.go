package bubble

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
)

// withGateways runs body in a fleet whose machines all run a gateway. Server a leads the volume files.
func withGateways(test *testing.T, servers string, body func(g *gateways)) {
	withSpareGateways(test, servers, 0, body)
}

// withSpareGateways is withGateways with further servers, which have no copy.
func withSpareGateways(test *testing.T, servers string, spares int, body func(g *gateways)) {
	t := &trial{servers: strings.Count(servers, ",") + 1 + spares}
	dir := test.TempDir()
	inFleetOf(test, seedOf(), t.servers, 1, func(m *machine) { t.equip(m, dir) }, func(f *fleet) {
		g := startGateways(f)
		f.mustRun("a", "volume create files 1MiB --servers "+servers)
		body(g)
	})
}

// withShare is withGateways, once gateway a serves the share files.
func withShare(test *testing.T, servers string, body func(g *gateways)) {
	withGateways(test, servers, func(g *gateways) {
		g.mustRun("b", createShareLine("files"))
		g.wantServed("a", 0, 1)
		body(g)
	})
}

// wantServed waits for the client's next writes. It checks their gateway, unless that is "", and the longest pause and the
// takeovers since its last call.
func (g *gateways) wantServed(by string, pauseMax time.Duration, takes int) *holding {
	since := time.Now().Add(2 * time.Second)
	if !g.eventually(30*time.Second, func() bool { return guarded(g, func() bool { return g.only().writtenAt.After(since) }) }) {
		g.fatalf("the share is not served")
	}
	s := guarded(g, func() servedShare {
		s := g.only()
		was := *s
		s.pause, s.takes = 0, 0
		return was
	})
	g.tracef("served by %s after a pause of %v", s.holding.m.name, s.pause)
	if by != "" && s.holding.m.name != by || s.pause > pauseMax+2*shareWriteEvery || s.takes != takes {
		g.fatalf("gateway %s serves after %d takeovers and a pause of %v; want %q, %d and at most %v", s.holding.m.name, s.takes, s.pause, by, takes, pauseMax)
	}
	return s.holding
}

func (g *gateways) wantRefusal(line, text string) {
	if a := g.runAt("b", line); a.status == 0 || !strings.Contains(a.stderr, text) {
		g.errorf("%s: got %+v, want an error with %q", line, a, text)
	}
}

func TestShareOutlivesItsGatewayAndItsMaster(t *testing.T) {
	withShare(t, "a,b,c", func(g *gateways) {
		a := g.hosts[0]
		a.end(false)
		a.m.crash(0)
		h := g.wantServed("b", 6*time.Second, 1)
		g.bootAll()
		a.start()
		time.Sleep(5 * time.Second)
		g.wantServed("b", time.Second, 0)

		wake := h.hang()
		time.Sleep(8 * time.Second)
		wake()
		next := g.wantServed("", 5*time.Second, 1)
		if err := h.state.Store(g.ctx, nil); !errors.Is(err, gateway.ErrLost) {
			g.errorf("the old holder's store: got %v", err)
		}

		g.with(func() { next.unplugged = true })
		g.wantServed("", 5*time.Second, 1)
		time.Sleep(time.Second) // the master looks for events twice a second
		if moves := g.eventsOf(client.EventShareMoved); len(moves) < 2 {
			g.errorf("the events of the moves are %+v", moves)
		}
	})
}

// loadModulesIn makes the checks of some hosts wait.
func (g *gateways) loadModulesIn(d time.Duration, hosts ...*shareHost) {
	g.with(func() {
		for _, h := range hosts {
			h.loadedAt = time.Now().Add(d)
		}
	})
}

// Bug: a busy host took more than ten seconds to load the module of XFS, and so its first share was refused.
func TestShareWaitsForGatewaysThatLoadModules(t *testing.T) {
	withGateways(t, "a,b,c", func(g *gateways) {
		g.loadModulesIn(45*time.Second, g.hosts...)
		g.mustRun("b", createShareLine("files"))
		g.wantServed("a", 0, 1)
	})
}

func TestShareWaitsForAHungModuleOnlyWithoutAnotherGateway(t *testing.T) {
	withGateways(t, "a,b", func(g *gateways) {
		g.loadModulesIn(time.Hour, g.hosts...)
		if a := g.host("b").shell(g.ctx, createShareLine("files")); !strings.Contains(a.stderr, "whether modprobe hangs") {
			g.errorf("without an able gateway: got %+v", a)
		}
		g.loadModulesIn(0, g.hosts[0])
		began := time.Now()
		g.mustRun("b", createShareLine("files"))
		if took := time.Since(began); took > 15*time.Second {
			g.errorf("with one able gateway, the command took %v", took)
		}
	})
}

// Bug: a share has no connections during a takeover, so it was removed under its waiting clients.
func TestShareIsNotRemovedDuringATakeover(t *testing.T) {
	for name, strike := range map[string]func(*gateways){
		"the gateway dies":    func(g *gateways) { g.hosts[0].end(false) },
		"the master dies too": func(g *gateways) { g.hosts[0].end(false); g.hosts[0].m.crash(0) },
		"no gateway is left": func(g *gateways) {
			for _, h := range g.hosts {
				h.end(false)
			}
			g.hosts[0].m.crash(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withShare(t, "a,b,c", func(g *gateways) {
				strike(g)
				for began := time.Now(); time.Since(began) < 8*time.Second; time.Sleep(250 * time.Millisecond) {
					g.wantRefusal("share remove files", "add --disconnect")
				}
				g.mustRun("b", "share remove files --disconnect")
			})
		})
	}
}

func TestPlannedMovesOfASharePauseBriefly(t *testing.T) {
	const brief = 300 * time.Millisecond
	withShare(t, "a,b,c", func(g *gateways) {
		g.mustRun("b", "share move files c --dry-run")
		g.mustRun("b", "share move files c")
		g.wantServed("c", brief, 1)

		g.hosts[2].end(true)
		g.wantServed("a", brief, 1)

		g.mustRun("c", "server cordon a --maintenance 1h")
		if status, err := g.host("c").admin().Share(g.ctx, "files"); err != nil || status.Gateway != "b" || status.State != client.ShareServed {
			g.errorf("after the command the share is %+v, %v", status, err)
		}
		g.wantServed("b", time.Second, 1)
		g.mustRun("c", "server uncordon a")
		if a := g.mustRun("c", "server cordon a b"); !strings.Contains(a.stdout, "the shares of files stay") {
			g.errorf("a cordon that leaves no gateway says: %s", a.stdout)
		}
		g.mustRun("c", "server uncordon a b")

		g.at("b", func(ctx context.Context, s *server.Server) { s.Gateways().HandOver(ctx) })
		if err := g.host("b").stop(true); err != nil {
			g.errorf("stop: %v", err)
		}
		g.wantServed("a", time.Second, 1)
		g.bootAll()
		time.Sleep(3 * time.Second)

		g.with(func() { g.hosts[1].spoiled = true })
		g.wantRefusal("share move files b", "spoiled on purpose")
		g.wantServed("a", time.Second, 2)
		g.wantRefusal("share move files c", `there is no gateway "c"`)

		g.mustRun("b", "volume resize files 2MiB")
		g.mustRun("b", "volume rename files data")
		g.wantServed("a", time.Second, 0)
		if d := guarded(g, func() gateway.Share { return g.only().definition }); d.SizeBytes != 2<<20 || d.Volume != "data" {
			g.errorf("the export has %+v", d)
		}
		g.mustRun("b", "share remove data --disconnect")
		if left := guarded(g, func() int { return len(g.only().addresses) }); left != 0 {
			g.errorf("the removed share has %d addresses", left)
		}
	})
}

// Bug: the refusal of a repeated request was reported as "nothing has changed", although the first master had ordered the move.
func TestMoveOfAShareIsNotRefusedOnceItHasBegun(t *testing.T) {
	withShare(t, "a,b,c", func(g *gateways) {
		g.host("a").process().srv.Intercept(func(_ context.Context, c relay.Call, serve func() error) error {
			if c.Path != "/peer/gateways/move" {
				return serve()
			}
			wake := g.hosts[0].hang() // so that the holder has not yielded when the next master hears it
			defer wake()
			err := serve()
			g.hosts[2].end(false)
			g.mustRun("b", "volume promote files --server b")
			return err
		})
		for _, want := range []client.Outcome{client.OutcomeUnknown, client.OutcomeRefused} { // the second command begins nothing
			_, err := g.host("b").admin().MoveShare(g.ctx, "files", client.MoveShareRequest{To: "c"})
			if got := client.OutcomeOf(err); got != want || !strings.Contains(err.Error(), `no gateway "c"`) {
				g.errorf("got the outcome %v of %v, want %v because c is gone", got, err, want)
			}
		}
	})
}

func TestShareIsRefusedWithEachHostsObstacle(t *testing.T) {
	withGateways(t, "a,b", func(g *gateways) {
		g.wantRefusal("share create files --iscsi --address 10.0.0.99/24 --initiator iqn.2026-01.example:vm", "10.0.0.99 is in use")
		g.with(func() { g.hosts[0].obstacle, g.hosts[1].obstacle = "no module nfsd", "no package" })
		g.wantRefusal(createShareLine("files"), "no module nfsd")
		g.wantRefusal(createShareLine("files"), "no package")
		g.with(func() { g.hosts[1].obstacle, g.hosts[1].spoiled = "", true })
		g.wantRefusal(createShareLine("files"), "spoiled on purpose")

		// Without a share, running gateways cause no call between servers.
		var calls atomic.Int64
		for _, m := range g.machines {
			m.process().srv.Intercept(func(_ context.Context, c relay.Call, serve func() error) error {
				if strings.HasPrefix(c.Path, "/peer/gateways/") {
					calls.Add(1)
				}
				return serve()
			})
		}
		if time.Sleep(time.Minute); calls.Load() != 0 {
			g.errorf("%d calls about gateways in a cluster without shares", calls.Load())
		}
	})
}

func TestShareThatHangsStallsNoOther(t *testing.T) {
	withGateways(t, "a,b", func(g *gateways) {
		g.hosts[1].end(true)
		g.with(func() { g.hosts[0].stuck = "stuck" })
		g.mustRun("a", "volume create stuck 1MiB --servers a,b")
		g.mustRun("a", "share create stuck --iscsi --address 10.0.0.201/24 --initiator iqn.2026-01.example:vm --no-wait")
		time.Sleep(3 * time.Second)
		g.with(func() { clear(g.served) })
		g.mustRun("a", createShareLine("files"))
		g.wantServed("a", 0, 1)
		g.mustRun("a", "share remove stuck")
		g.wantServed("a", 0, 0)
	})
}

// The entry of an unfinished store may reach the other servers after the next holder has loaded the state.
func TestStateOfAShareIsFenced(t *testing.T) {
	withShare(t, "a,b,c", func(g *gateways) {
		old := g.wantServed("a", 0, 0)
		var late sharemeta.ShareState
		g.with(func() { g.hosts[1].unplugged = true }) // so that its client stores nothing
		g.mustRun("a", "share move files b")
		g.at("c", func(_ context.Context, s *server.Server) {
			late = sharemeta.StateIn(s.Directory().Metadata(), s.Volume("files").UUID())
		})
		if client.SameTenure(late.Token, client.InheritTenure(old.saved).Token()) {
			g.errorf("the new holder has loaded the state without fencing the stores of the old one: %+v", late)
		}
		g.with(func() { g.hosts[1].unplugged = false })
		h := g.wantServed("b", time.Second, 1)

		// These are requests that were stuck in a server.
		ask := func(h *holding, number uint64) (reply election.StateReply, err error) {
			q := election.StateRequest{VolumeID: h.name.ID, Serial: h.share.definition.Serial, Gateway: h.m.name, Token: client.InheritTenure(h.saved).Token(),
				Number: number, Store: true, Data: []byte("0")}
			err = g.host("c").admin().PostAsGateway(g.ctx, election.StatePath, q, &reply)
			return reply, err
		}
		g.with(func() { h.unplugged = true })
		time.Sleep(2 * shareWriteEvery)
		if reply, err := ask(old, 1000); err != nil || !reply.Lost {
			g.errorf("the store of the old holder: %+v, %v", reply, err)
		}
		if _, err := ask(h, 1); err == nil {
			g.errorf("an earlier store has replaced a later one")
		}
		h = g.wantServed("a", 5*time.Second, 1)

		largest := bytes.Repeat([]byte{0xff}, gateway.StateBytesMax)
		g.hosts[1].end(true)
		g.hosts[2].end(true)
		g.with(func() { h.unplugged = true })
		time.Sleep(2 * shareWriteEvery)
		if err := h.state.Store(g.ctx, largest); err != nil || h.state.Store(g.ctx, append(largest, 0)) == nil {
			g.errorf("the largest state: %v", err)
		}
		for _, m := range g.machines {
			m.crash(0)
		}
		g.bootAll()
		if got, err := h.state.Load(g.ctx); err != nil || !slices.Equal(got, largest) {
			g.errorf("after a power cut of all servers, the state has %d bytes: %v", len(got), err)
		}
	})
}

func TestShareOfTwoServersWorksWithOne(t *testing.T) {
	withShare(t, "a,b", func(g *gateways) {
		g.hosts[0].end(false)
		g.host("a").crash(0)
		time.Sleep(3 * peerTimeout)
		g.mustRun("b", "volume promote files --old-master-dead")
		h := g.wantServed("b", 20*time.Second, 1)
		ctx, cancel := context.WithTimeout(g.ctx, peerTimeout)
		defer cancel()
		if _, err := h.state.Load(ctx); err != nil {
			g.errorf("without a majority: %v", err)
		}
	})
}

// Server b comes into sync and then leads, but the directory's entries have not reached it.
func TestShareWaitsForItsNewestState(t *testing.T) {
	withShare(t, "a,b", func(g *gateways) {
		a, b := g.hosts[0], g.hosts[1]
		b.end(true)
		b.m.crash(0)
		time.Sleep(3 * peerTimeout)
		g.mustRun("a", "volume member exclude files b --no-majority")
		h := g.wantServed("a", time.Minute, 0)
		g.with(func() { a.unplugged = true }) // so that its client stores nothing more
		time.Sleep(2 * shareWriteEvery)
		if err := h.store(g.ctx); err != nil {
			g.fatalf("without a majority: %v", err)
		}
		a.m.process().srv.Intercept(func(_ context.Context, c relay.Call, serve func() error) error {
			if c.Path == dirsync.Route.Path && c.From == b.m.id {
				return errSpoiled
			}
			return serve()
		})
		g.bootAll()
		isInSync := func() bool { return len(g.lead("files").Config.InSync) == 2 }
		if !g.eventually(time.Minute, isInSync) {
			g.fatalf("b is not in sync")
		}
		a.end(false)
		a.m.crash(0)
		time.Sleep(3 * peerTimeout)
		g.mustRun("b", "volume promote files --old-master-dead")
		b.start()
		time.Sleep(10 * time.Second)
		status, err := g.host("b").admin().Share(g.ctx, "files")
		if err != nil || status.State != client.ShareUnserved || !strings.Contains(status.Reason, "which server a has stored") {
			g.errorf("without its newest state the share is %+v, %v", status, err)
		}
		g.bootAll()
		g.wantServed("b", time.Hour, 1) // the export checks the state
	})
}

func TestDrainWaitsForShares(t *testing.T) {
	withSpareGateways(t, "a,b", 1, func(g *gateways) {
		g.hosts[0].end(true)
		g.hosts[1].end(true)
		g.mustRun("b", createShareLine("files"))
		g.wantServed("c", 0, 1)
		g.wantRefusal("server drain c", "files: still on c: no other gateway has taken its share")

		time.AfterFunc(3*time.Second, g.hosts[0].start)
		g.mustRun("b", "server drain c")
		if left := guarded(g, func() time.Time { return g.only().addresses[g.hosts[2]] }); !left.IsZero() {
			g.errorf("the drained server still has the share's address")
		}
		g.wantServed("a", time.Second, 1)
	})
}

func TestOnlyAnAdminActsAsAGateway(t *testing.T) {
	withShare(t, "a,b", func(g *gateways) {
		for _, id := range []access.Identity{{Role: access.Viewer}, {Role: access.Operator}, {Role: access.Admin}} {
			for _, path := range []string{election.ReportPath, election.WaitPath, election.StatePath} {
				w := httptest.NewRecorder()
				g.host("a").process().door.ServeHTTP(w, httptest.NewRequestWithContext(access.With(g.ctx, id), http.MethodPost, path, strings.NewReader("{}")))
				if refused := w.Code == http.StatusForbidden; refused == (id.Role == access.Admin) {
					g.errorf("%s for the role %s: %d %s", path, id.Role, w.Code, w.Body)
				}
			}
		}
		time.Sleep(5 * time.Second)
		if trail := g.mustRun("a", "audit").stdout; strings.Count(trail, "gateway") > 6 {
			g.errorf("the audit trail has more than the refusals: %s", trail)
		}
	})
}

// The plans of the profile `sharing` take seconds, so only the gate and the search play them. This one is short.
func TestFleetPlaysAShare(t *testing.T) {
	p, err := parsePlan(`cluster seed=1 servers=3 delay=1ms
create with=3
calm
share at=running
gateway after=1s with=power for=5s
share after=6s with=move
share after=3s with=stop`)
	if err != nil {
		t.Fatal(err)
	}
	met := newMeetings()
	playWatched(t, p, met)
	for _, verb := range strings.Fields("create list show set move stop start remove") {
		if !met.worked["share "+verb] {
			t.Errorf("`share %s` has not succeeded", verb)
		}
	}
}
