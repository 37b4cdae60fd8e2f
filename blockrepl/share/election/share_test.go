package election

import (
	"flag"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

var worlds = flag.Int("worlds", 50, "how many seeds TestShareSurvivesRandomFaults plays")

const (
	unplannedMax = 10 * time.Second
	plannedMax   = 3 * time.Second
)

func (h *host) powerOff() {
	h.process = nil
	h.offServers = true
	h.offClients = true
	h.withdraw()
}

// mend ends all faults of a host.
func (h *host) mend() {
	*h = host{w: h.w, name: h.name, address: h.address, process: h.process, token: h.token, exported: h.exported, addressUntil: h.addressUntil, earlier: h.earlier}
	if h.process == nil {
		h.start()
	}
	h.process.hung = false
}

// Each fault strikes host a, which holds the share and leads the volume. The share moves once, and stays there when a
// returns.
func TestShareMovesOnceAndInTime(t *testing.T) {
	for _, c := range []struct {
		name   string
		most   time.Duration
		strike func(w *world, a *host)
	}{
		{"killed", unplannedMax, func(_ *world, a *host) { a.process = nil }},
		{"restarted", unplannedMax, func(_ *world, a *host) { a.start() }},
		{"hung", unplannedMax, func(_ *world, a *host) { a.process.hung = true }},
		{"hung with a quick successor", unplannedMax, func(w *world, a *host) { w.export = tick; a.process.hung = true }},
		{"power cut with the master", unplannedMax, func(_ *world, a *host) { a.powerOff() }},
		{"power cut beside the master", unplannedMax, func(w *world, a *host) { w.lead(w.hosts[1]); w.run(5 * time.Second); a.powerOff() }},
		{"cut off from everybody", unplannedMax, func(_ *world, a *host) { a.offServers = true; a.offClients = true }},
		{"cut off from the servers", unplannedMax, func(_ *world, a *host) { a.offServers = true }},
		{"cut off from the servers with a quick failover", unplannedMax, func(w *world, a *host) { a.offServers = true; a.process.hung = true; w.lead(w.hosts[1]) }},
		// In the next two cases only the leases keep two hosts from answering.
		{"hung and unheard", unplannedMax, func(w *world, a *host) { w.export = tick; w.unheard = true; a.process.hung = true }},
		{"cut off from the servers and unheard", unplannedMax, func(w *world, a *host) {
			w.unheard = true
			a.offServers = true
			a.process.hung = true
			w.lead(w.hosts[1])
		}},
		{"cut off from the clients", unplannedMax, func(_ *world, a *host) { a.offClients = true }},
		{"cut off from clients that were off", unplannedMax, func(w *world, a *host) { w.clientOff = true; w.run(time.Minute); a.offClients = true }},
		{"no carrier", unplannedMax, func(_ *world, a *host) { a.noCarrier = true }},
		{"export fails", unplannedMax, func(_ *world, a *host) { a.exportBroken = true }},
		{"killed, and b cannot reach the client", unplannedMax, func(w *world, a *host) { a.process = nil; w.hosts[1].offClients = true }},
		{"gateway stops", plannedMax, func(_ *world, a *host) { a.process.stop() }},
		{"server stops", plannedMax, func(_ *world, a *host) { a.serverStops = true }},
		{"cordoned", plannedMax, func(_ *world, a *host) { a.cordoned = true }},
		{"operator", plannedMax, func(w *world, _ *host) { _ = w.move("c") }},
		{"maintenance, which moves the master too", plannedMax, func(w *world, a *host) {
			w.volume.Gateways = append(w.volume.Gateways, "retired")
			a.cordoned = true
			w.after(w.upTo(time.Second), func() { w.lead(w.hosts[1]) })
		}},
		{"release hangs", plannedMax + releaseWait, func(w *world, a *host) { a.releaseHangs = true; _ = w.move("") }},
	} {
		t.Run(c.name, func(t *testing.T) {
			var longest time.Duration
			for seed := range uint64(10) {
				w := served(t, seed, 3)
				c.strike(w, w.hosts[0])
				w.run(15 * time.Second)
				next := w.server()
				w.hosts[0].mend()
				w.run(15 * time.Second)
				pause, takes := w.measure()
				if takes == 2 && strings.HasPrefix(c.name, "maintenance") { // each of the two masters may give an order
					takes = 1
				}
				if pause > c.most || takes != 1 || next == nil || w.server() != next {
					w.failf("a pause of %v and %d takeovers, want at most %v and one", pause, takes, c.most)
				}
				if !slices.Contains(next.earlier, theClient) {
					w.failf("%s has not made the client reconnect", next.name)
				}
				w.wantStatus(client.ShareServed, "")
				longest = max(longest, pause)
			}
			t.Logf("the longest pause is %v", longest)
		})
	}
}

func TestWorkingShareStays(t *testing.T) {
	for name, disturb := range map[string]func(w *world, a *host){
		"the master moves": func(w *world, _ *host) { w.lead(w.hosts[1]) },
		"another host with the master dies": func(w *world, _ *host) {
			w.lead(w.hosts[1])
			w.run(5 * time.Second)
			w.hosts[1].powerOff()
		},
		"the holder stalls for two seconds": func(w *world, a *host) {
			a.process.hung = true
			w.run(2 * time.Second)
			a.process.hung = false
		},
		"the holder stalls while the master moves": func(w *world, a *host) {
			a.process.hung = true
			w.lead(w.hosts[1])
			w.run(2 * time.Second)
			a.process.hung = false
		},
		"all messages are slow": func(w *world, _ *host) { w.delay = 900 * time.Millisecond },
		"the client reboots again and again": func(w *world, _ *host) {
			for range 20 {
				w.clientOff = !w.clientOff
				w.run(w.upTo(20 * time.Second))
			}
		},
		"the master is without its lease for a while": func(w *world, _ *host) {
			kept := w.master
			w.master = nil
			w.ledAt = w.now + time.Hour
			w.run(10 * time.Second)
			w.master = kept
		},
		"all servers are in maintenance": func(w *world, _ *host) {
			for _, h := range w.hosts {
				h.cordoned = true
			}
		},
		"no other gateway runs while the server stops": func(w *world, a *host) {
			w.hosts[1].process.stop()
			w.hosts[2].process.stop()
			w.run(time.Second)
			a.serverStops = true
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(5) {
				w := served(t, seed, 3)
				disturb(w, w.hosts[0])
				w.run(20 * time.Second)
				if _, takes := w.measure(); takes != 0 || w.server() != w.hosts[0] {
					w.failf("the share has moved, or is not served")
				}
			}
		})
	}
}

// beginMove returns once host a, which serves the share, has obeyed the order to yield.
func (w *world) beginMove(to string) {
	w.t.Helper()
	if err := w.move(to); err != nil {
		w.failf("the move is refused: %v", err)
	}
	for end := w.now + time.Second; w.hosts[0].process.phase != Releasing; w.run(tick) {
		if w.now > end {
			w.failf("a does not yield")
		}
	}
}

// Bug: a master that began after the holder had yielded knew no target, and gave the share to its own host's gateway.
func TestMoveSurvivesAChangeOfMaster(t *testing.T) {
	for _, shared := range []bool{false, true} {
		for seed := range uint64(20) {
			w := newWorld(t, seed, 3)
			w.shared = shared
			w.run(15 * time.Second)
			w.measure()
			w.beginMove("c")
			w.run(time.Duration(seed) * 4 * tick) // into the release, the takeover or the export
			w.lead(w.hosts[seed%2])
			w.run(unplannedMax)
			if _, takes := w.measure(); takes != 1 || w.server() != w.hosts[2] {
				w.failf("shared %t: %d takeovers, want only that of c", shared, takes)
			}
		}
	}
}

func TestNewMasterGivesUpAMoveWhoseTargetHasDied(t *testing.T) {
	w := served(t, 1, 3)
	w.beginMove("c")
	w.hosts[2].powerOff()
	w.lead(w.hosts[1])
	w.run(unplannedMax)
	w.wantStatus(client.ShareServed, "")
}

func TestMoveFallsBackIfItsTargetFails(t *testing.T) {
	for name, spoil := range map[string]func(c *host){
		"takeover fails": func(c *host) { c.takeFails = true },
		"takeover hangs": func(c *host) { c.takeHangs = true },
		"export fails":   func(c *host) { c.exportFails = true },
		"just killed":    func(c *host) { c.process = nil },
	} {
		t.Run(name, func(t *testing.T) {
			w := served(t, 1, 3)
			spoil(w.hosts[2])
			if err := w.move("c"); err != nil {
				t.Fatal(err)
			}
			w.run(time.Minute)
			if pause, takes := w.measure(); pause > unplannedMax || takes > 2 || w.server() != w.hosts[0] {
				w.failf("a pause of %v and %d takeovers, want the share back on a soon", pause, takes)
			}
		})
	}
}

func TestCordonTriesAFailingGatewayLessAndLessOften(t *testing.T) {
	for name, spoil := range map[string]func(b *host){
		"export fails":   func(b *host) { b.exportFails = true },
		"reaches nobody": func(b *host) { b.offClients = true },
	} {
		t.Run(name, func(t *testing.T) {
			w := served(t, 1, 2)
			spoil(w.hosts[1])
			w.hosts[0].cordoned = true
			w.run(10 * time.Minute)
			if _, takes := w.measure(); takes < 2 || takes > 10 || w.server() != w.hosts[0] {
				w.failf("%d takeovers in ten minutes, want a few attempts, and the share back on a", takes)
			}
		})
	}
}

func TestShareThatFailsEverywhereBacksOffAndRecovers(t *testing.T) {
	w := served(t, 1, 3)
	for _, h := range w.hosts {
		h.exportFails = true
	}
	w.hosts[0].exportBroken = true
	w.run(time.Minute)
	w.measure()
	for range 300 {
		w.run(time.Second)
		w.wantStatus(client.ShareUnserved, "export the volume: injected")
	}
	if _, takes := w.measure(); takes > 3*7 {
		w.failf("%d takeovers in five minutes", takes)
	}
	w.hosts[2].exportFails = false
	w.run(time.Minute + unplannedMax)
	if w.server() != w.hosts[2] {
		w.failf("the repaired gateway does not serve the share")
	}
}

func TestLateTakeoverMakesItsGatewayTheHolder(t *testing.T) {
	w := served(t, 1, 3)
	late := w.hosts[2]
	late.takeHangs = true
	late.takesLate = true
	if err := w.move("c"); err != nil {
		t.Fatal(err)
	}
	w.run(20 * time.Second)
	w.measure()
	late.takeHangs = false
	w.run(20 * time.Second)
	if pause, takes := w.measure(); pause > plannedMax || takes != 1 || w.server() != late {
		w.failf("a pause of %v and %d takeovers, want c to serve at once", pause, takes)
	}
}

func TestNoGatewayTakesTheVolumeFromAnotherClientOrARollback(t *testing.T) {
	w := served(t, 1, 3)
	w.attach("vm", w.hosts[1])
	w.run(time.Minute)
	w.wantStatus(client.ShareUnserved, `client "vm" has the volume`)
	w.volume.Attached = false // it reconnects
	w.run(time.Second)
	w.volume.Attached = true
	w.run(time.Minute)
	w.volume.Attached = false
	w.volume.Obstacle = "rollback"
	w.run(time.Minute)
	w.wantStatus(client.ShareUnserved, "rollback")
	if _, takes := w.measure(); takes != 0 || w.hosts[0].exported {
		w.failf("%d takeovers, or the old holder has not withdrawn", takes)
	}
	w.volume.Obstacle = ""
	w.run(plannedMax)
	w.wantStatus(client.ShareServed, "")
}

func TestRemovedShareIsWithdrawn(t *testing.T) {
	for at := time.Duration(0); at < 6*time.Second; at += 100 * time.Millisecond {
		w := newWorld(t, 1, 1)
		a := w.hosts[0]
		w.run(at)
		a.process.Remove(w.now)
		w.run(3 * time.Second)
		if a.process != nil || a.exported || a.hasAddress() || w.volume.Attached {
			w.failf("something is left of a share that was removed at %v", at)
		}
	}
}

func TestMoveNamesWhatIsInTheWay(t *testing.T) {
	w := served(t, 1, 3)
	w.hosts[1].noCarrier = true
	w.hosts[2].process = nil
	w.run(5 * time.Second)
	for to, want := range map[string]string{"b": "no carrier", "c": "does not report", "x": `no gateway "x"`, "": "b: no carrier; c: it does not report"} {
		if err := w.move(to); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a move to %q: got %v, want %q", to, err, want)
		}
	}
	if got := w.master.Status(); len(got.Gateways) != 2 || got.Gateway != "a" || !slices.Equal(got.Clients, []netip.Addr{theClient.Client.Addr()}) {
		t.Errorf("the status is %+v", got)
	}
}

func TestSharesSpreadOverTheCopiesIfTheMasterHasNoGateway(t *testing.T) {
	count := map[string]int{}
	for i := range 300 {
		m := NewMaster(fmt.Sprint("volume", i), "z", 0)
		for number, now := uint64(1), time.Duration(0); now <= gatherTime; number, now = number+1, now+ReportEvery {
			for _, name := range []string{"a", "b", "c", "door"} {
				m.Hear(now, Sender{Gateway: name, Server: name, Number: number}, Report{})
				m.Decide(now, Volume{Copies: []string{"a", "b", "c", "z"}})
			}
		}
		count[m.taker.Gateway]++
	}
	if min(count["a"], count["b"], count["c"]) < 70 || count["door"] != 0 {
		t.Errorf("the shares went to %v", count)
	}
}

// Bug: a started share went to the first gateway that reported, unless that was its last one.
func TestStartedShareGoesToTheBestGateway(t *testing.T) {
	for _, last := range []string{"a", "b", "c"} {
		for _, order := range []string{"abc", "bca", "cab"} {
			m := NewMaster("volume", "a", 0)
			for now := time.Duration(0); now <= gatherTime; now += ReportEvery {
				for name := range strings.SplitSeq(order, "") {
					m.Hear(now, Sender{Gateway: name, Server: name, Number: uint64(now)}, Report{})
					m.Decide(now, Volume{Writer: ClientName(last), Token: 1, Gateways: []string{last}})
				}
			}
			if got := m.taker.Gateway; got != "a" {
				t.Errorf("last on %s, reports from %s: got gateway %s, want that of the master", last, order, got)
			}
		}
	}
}

func TestSecondProcessWithTheSameNameGetsNoOrder(t *testing.T) {
	w := served(t, 1, 2)
	for number := range uint64(100) {
		w.run(300 * time.Millisecond)
		if w.master.Hear(w.now, Sender{Gateway: "a", Process: 7, Number: number + 1}, Report{}) {
			w.failf("the master has accepted the report of a namesake")
		}
	}
	if pause, takes := w.measure(); pause != 0 || takes != 0 {
		w.failf("the namesake has caused a pause of %v and %d takeovers", pause, takes)
	}
}

// Rule G8: a second process with the holder's name is heard once the holder hangs. It may run on another host.
func TestNamesakeWaitsForTheAddress(t *testing.T) {
	const confirmedAt = time.Minute
	m := NewMaster("v", "a", 0)
	report := func(now time.Duration, process uint64, r Report) Action {
		if !m.Hear(now, Sender{Gateway: "a", Process: process, Number: uint64(now)}, r) {
			t.Fatalf("the report at %v is not heard", now)
		}
		m.Decide(now, Volume{Writer: ClientName("a"), Token: r.Token, Gateways: []string{"a"}})
		return m.Order("a").Action
	}
	got := []Action{
		report(confirmedAt, 1, Report{Phase: Exported, Token: 1}),
		report(confirmedAt+gatherTime, 2, Report{}),
		report(confirmedAt+Lease, 2, Report{Phase: Exported, Token: 2}),
		report(confirmedAt+Lease+leaseSlack, 2, Report{Phase: Exported, Token: 2}),
	}
	if got[0] != Answer || got[2] != Hold || got[3] != Answer {
		t.Errorf("the orders are %q", got)
	}
}

// Rule G4: a confirmation that was under way during a release must not bring the address back.
func TestOldAnswersAreIgnored(t *testing.T) {
	var g Gateway
	g.Report(0, 1)
	g.Obey(0, 1, 0, &Order{Action: Take})
	g.Next(0)
	g.Report(0, 2)
	g.Taken(0, 5, nil)
	g.Next(0)
	g.Exported(0, nil)
	g.Obey(0, 2, 0, &Order{Action: Answer})
	if step := g.Next(0); step.Call == CallRenew {
		t.Error("the answer to a report from before the takeover has confirmed the gateway")
	}
	g.Report(time.Second, 3)
	g.Obey(2*time.Second, 3, time.Second, &Order{Action: Answer})
	if step := g.Next(2 * time.Second); step.Call != CallRenew || step.Lease != Lease-time.Second {
		t.Errorf("got %+v, want a lease that counts from the report", step)
	}
}

// Bug: the host rounded the lease of a late answer up, so a gateway that then hung kept the address beside its successor.
func TestLeaseOfTheAddressEndsBeforeTheSuccessorAnswers(t *testing.T) {
	for delay := time.Duration(0); delay <= Lease-time.Second; delay += tick {
		g := Gateway{phase: Exported}
		g.Obey(delay, 1, 0, &Order{Action: Answer})
		until := delay
		for now := delay; now < Lease; now = g.WakeAt() {
			for step := g.Next(now); step.Call != NoCall; step = g.Next(now) {
				if step.Call == CallRenew {
					until = now + (step.Lease + time.Second - 1).Truncate(time.Second)
				}
			}
			if until < g.WakeAt() || until+kernelLateMax > Lease+leaseSlack {
				t.Fatalf("after an answer at %v, the kernel's lease ends at %v, and the gateway wakes at %v", delay, until, g.WakeAt())
			}
		}
	}
}

var mishaps = []func(w *world, h *host){
	func(_ *world, h *host) { h.process = nil },
	func(_ *world, h *host) { h.start() },
	func(_ *world, h *host) { h.powerOff() },
	func(_ *world, h *host) { h.offServers = true },
	func(_ *world, h *host) { h.offClients = true },
	func(_ *world, h *host) { h.noCarrier = true },
	func(_ *world, h *host) { h.cordoned = true },
	func(_ *world, h *host) { h.serverStops = true },
	func(_ *world, h *host) { h.takeFails = true },
	func(w *world, h *host) { h.takeHangs = true; h.takesLate = w.rng.IntN(2) == 0 },
	func(_ *world, h *host) { h.exportFails = true },
	func(_ *world, h *host) { h.exportBroken = true },
	func(_ *world, h *host) { h.releaseHangs = true },
	func(_ *world, h *host) { h.searchFails = true },
	func(w *world, _ *host) {
		w.stranger = true
		w.after(w.upTo(8*time.Second), func() { w.stranger = false })
	},
	func(w *world, _ *host) { w.clientOff = !w.clientOff },
	func(w *world, h *host) { w.attach("vm", h) },
	func(_ *world, h *host) {
		if h.process != nil {
			h.process.hung = true
		}
	},
	func(_ *world, h *host) {
		if h.runs() && !h.process.stopping {
			h.process.stop()
		}
	},
	func(w *world, h *host) {
		if h.runs() {
			h.process.Change(w.now, w.rng.IntN(2) == 0)
		}
	},
	func(w *world, h *host) {
		if w.master != nil {
			_ = w.move(h.name) // a refusal is as good
		}
	},
	func(w *world, h *host) {
		if w.master != nil {
			w.lead(h)
		}
	},
	func(_ *world, h *host) { h.start() },
}

// The world checks its invariants throughout. When the faults have ended, the share must be served, and stay where it is.
func TestShareSurvivesRandomFaults(t *testing.T) {
	for range *worlds {
		seed := seeds.Next(t)
		w := served(t, seed, 2+int(seed%3))
		w.shared = seed%4 == 0
		w.delay = []time.Duration{2 * tick, 100 * time.Millisecond, 700 * time.Millisecond}[w.rng.IntN(3)]
		w.export = []time.Duration{tick, exportTime}[w.rng.IntN(2)]
		for range 30 {
			h := w.hosts[w.rng.IntN(len(w.hosts))]
			if holder := w.server(); holder != nil && w.rng.IntN(2) == 0 {
				h = holder
			}
			n := w.rng.IntN(len(mishaps))
			w.logf("mishap %d at %s", n, h.name)
			mishaps[n](w, h)
			w.after(w.upTo(8*time.Second), h.mend)
			w.run(w.upTo(4 * time.Second))
		}
		w.run(8*time.Second + ReleaseTimeout)
		for _, h := range w.hosts {
			h.mend()
		}
		if w.volume.Writer == "vm" {
			w.volume.Attached = false
		}
		for end := w.now + retryAfter.Max + unplannedMax; w.now < end && w.server() == nil; {
			w.run(time.Second)
		}
		w.run(unplannedMax)
		w.measure()
		w.run(20 * time.Second)
		if pause, takes := w.measure(); pause != 0 || takes != 0 {
			w.failf("after the faults, a pause of %v and %d takeovers", pause, takes)
		}
	}
}

func TestConnectionsAreBounded(t *testing.T) {
	var c clients
	c.beginServing(0)
	for port := range 300 {
		c.see(time.Duration(port)*time.Second/10, []Connection{{Client: netip.AddrPortFrom(theClient.Client.Addr(), uint16(port))}})
	}
	if len(c.list) != ConnectionsMax || len(c.seenAt) != ConnectionsMax || c.list[0].Client.Port() != 299 || c.connected != 1 {
		t.Errorf("%d connections are listed, %d kept and %d open; the first is %v", len(c.list), len(c.seenAt), c.connected, c.list[0])
	}
}

// BenchmarkReport measures the master's work for one report, among 50 gateways.
func BenchmarkReport(b *testing.B) {
	m := NewMaster("volume", "g0", 0)
	v := Volume{Writer: ClientName("g0"), Token: 1, Gateways: []string{"g0"}}
	var names []string
	for i := range 50 {
		names = append(names, fmt.Sprint("g", i))
	}
	for n := 0; b.Loop(); n++ {
		now := time.Duration(n) * ReportEvery / 50
		var r Report
		if n%50 == 0 {
			r = Report{Phase: Exported, Token: 1, Answering: true, Confirmed: true}
		}
		m.Hear(now, Sender{Gateway: names[n%50], Number: uint64(n)}, r)
		m.Decide(now, v)
		m.Order(names[n%50])
		m.Prompts()
	}
}

func TestTextOfAHostIsOneBoundedLine(t *testing.T) {
	if got, want := Text("mount:\n\tbad \x1b[2Jsuperblock "), "mount: bad [2Jsuperblock"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := Text("x" + strings.Repeat("é", TextMax)); len(got) != TextMax-1 {
		t.Errorf("a long text has %d bytes", len(got))
	}
}

// Bug: the share went to the cordoned server, and the cordon moved it back at once.
func TestMoveToACordonedServerIsRefused(t *testing.T) {
	w := served(t, 1, 2)
	w.hosts[1].cordoned = true
	for _, to := range []string{"b", ""} {
		if err := w.move(to); err == nil || !strings.Contains(err.Error(), "blockrepl server uncordon b") {
			t.Fatalf("a move to %q: got %v", to, err)
		}
	}
	w.hosts[0].cordoned = true
	if err := w.move("b"); err != nil {
		t.Fatalf("while all servers are cordoned: %v", err)
	}
	w.run(time.Minute)
	if _, takes := w.measure(); takes != 1 || w.server() != w.hosts[1] {
		w.failf("%d takeovers, want one by b", takes)
	}
}
