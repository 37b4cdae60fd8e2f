package election

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// wantSilence lets time pass, and fails if any host has the address meanwhile. A host that claims the address and gives it up
// within one tick counts too, because its announcement has already drawn the clients away.
func (w *world) wantSilence(d time.Duration) {
	w.t.Helper()
	claims := w.claims
	for end := w.now + d; w.now < end; w.run(tick) {
		if slices.ContainsFunc(w.hosts, (*host).hasAddress) {
			w.failf("a gateway answers at the share's address")
		}
	}
	if w.claims != claims {
		w.failf("a gateway has claimed the share's address for a moment")
	}
}

// Bug: a site that returned took the address from the site that had replaced it.
func TestNoGatewayClaimsTheAddressOfAStranger(t *testing.T) {
	for name, interrupt := range map[string]func(w *world, a *host){
		"restart": func(_ *world, a *host) { a.start() },
		"end of the lease": func(w *world, _ *host) {
			w.master = nil
			w.ledAt = w.now + 10*time.Second
			w.run(5 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := served(t, 1, 2)
			interrupt(w, w.hosts[0])
			w.stranger = true
			w.wantSilence(30 * time.Second)
			w.wantStatus(client.ShareUnserved, "another host (the stranger)")
			w.stranger = false // as during a takeover at the other site
			w.wantSilence(strangerKept - time.Second)
			w.run(plannedMax)
			w.wantStatus(client.ShareServed, "")
		})
	}
}

func TestHolderThatWasCutOffYieldsToAStranger(t *testing.T) {
	w := served(t, 1, 1)
	w.hosts[0].offClients = true
	w.run(time.Minute)
	w.stranger = true
	w.hosts[0].offClients = false
	w.run(searchPause + 2*searchTime)
	w.stranger = false // its answers are lost for a moment
	w.wantSilence(time.Second)
	w.stranger = true
	w.wantSilence(time.Minute)
}

func TestHolderWithClientsHoldsNewOnesBackOnlyWhileCutOff(t *testing.T) {
	w := served(t, 1, 1)
	for _, cutOff := range []bool{false, true, false} {
		w.hosts[0].offClients = cutOff
		w.run(5 * time.Second)
		if got := w.hosts[0].process.holdsBack; got != cutOff {
			w.failf("got %t, want %t", got, cutOff)
		}
	}
}

// Bug: a holder without clients reached its site's other gateways, missed the cut, and answered the standby's clients.
func TestUnusedHolderHoldsNewClientsBack(t *testing.T) {
	w := newWorld(t, 1, 2)
	for i, step := range []struct {
		clientOff bool
		lasts     time.Duration
		want      bool
	}{{true, returnWait, false}, {true, unplannedMax, true}, {false, 2 * time.Second, false}, {false, 2 * returnWait, false}} {
		w.clientOff = step.clientOff
		w.run(step.lasts)
		if got := w.hosts[0].process.holdsBack; got != step.want {
			w.failf("step %d: got %t, want %t", i, got, step.want)
		}
	}
}

// Bug: the holder let clients in as soon as its link was up, although its search could not pass the switch yet.
func TestHolderThatLostItsLinkHoldsClientsBackUntilItReachesThem(t *testing.T) {
	w := served(t, 1, 1)
	a := w.hosts[0]
	a.noCarrier = true
	w.run(5 * time.Second)
	a.noCarrier = false
	a.offClients = true
	for end := w.now + 5*time.Second; w.now < end; w.run(tick) {
		if !a.process.holdsBack {
			w.failf("the holder would answer without a search")
		}
	}
	a.offClients = false
	w.run(5 * time.Second)
	if a.process.holdsBack {
		w.failf("the holder still holds clients back")
	}
}

func TestHolderKeepsAContestedAddressOnlyForItsClients(t *testing.T) {
	w := served(t, 1, 2)
	w.stranger = true
	w.run(time.Minute)
	if pause, _ := w.measure(); pause != 0 || w.master.Status().Stranger == "" {
		w.failf("after a pause of %v, the status is %+v", pause, w.master.Status())
	}
	if err := w.move("b"); err == nil || !strings.Contains(err.Error(), "the stranger") {
		w.failf("a move: got %v", err)
	}
	w.hosts[0].cordoned = true
	w.run(time.Minute)
	if pause, _ := w.measure(); pause != 0 {
		w.failf("a cordon has caused a pause of %v", pause)
	}

	w = newWorld(t, 1, 2)
	w.clientOff = true
	w.run(unplannedMax)
	w.wantStatus(client.ShareServed, "")
	w.stranger = true
	w.run(calmSearchPause + 2*Lease)
	w.wantSilence(time.Minute)
}

func TestFailedSearchStopsOnlyAClaim(t *testing.T) {
	w := served(t, 1, 1)
	w.hosts[0].searchFails = true
	w.run(time.Minute)
	if pause, _ := w.measure(); pause != 0 {
		w.failf("a pause of %v", pause)
	}
	w.hosts[0].start()
	w.wantSilence(time.Minute)
	w.wantStatus(client.ShareUnserved, "address is free")
}

func TestShareOfASupersededVolumeIsWithdrawn(t *testing.T) {
	for at := time.Duration(0); at < 6*time.Second; at += 200 * time.Millisecond {
		w := newWorld(t, 1, 2)
		w.run(at)
		w.volume.Superseded = true
		w.run(2 * ReportEvery)
		w.wantSilence(20 * time.Second)
		w.wantStatus(client.ShareUnserved, superseded)
		if w.volume.Attached {
			w.failf("a gateway keeps a volume that was superseded at %v", at)
		}
	}
}

func TestOnlyTheHoldersReportConfirmsAChange(t *testing.T) {
	for _, c := range []struct {
		report  Report
		pending bool
	}{
		{report: Report{Phase: Exported, Applied: 7}},
		{report: Report{Phase: Exported, Applied: 8}},
		{report: Report{Phase: Exported, Applied: 6}, pending: true},
		{report: Report{Phase: Exporting}, pending: true},
	} {
		m := NewMaster("v", "a", 0)
		c.report.Token = 1
		m.Hear(0, Sender{Gateway: "a", Number: 1}, c.report)
		m.Decide(0, Volume{Writer: ClientName("a"), Token: 1})
		if got := m.Uptake(7); (got.Pending != "") != c.pending || got.Caveat != "" {
			t.Errorf("after %+v: got %+v", c.report, got)
		}
	}
}
