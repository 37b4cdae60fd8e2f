package election

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// idleClient is an NFS client that holds a lock, and hears from the share only when it renews its lease.
type idleClient struct {
	renewal  time.Duration // that it has learned last
	renewsAt time.Duration
}

func (w *world) stepIdleClient() {
	if h := w.server(); h != nil && w.now >= w.idle.renewsAt {
		w.idle = idleClient{renewal: h.renewal, renewsAt: w.now + h.renewal*2/3}
	}
}

// define tells a process the share. A gateway of 0.5.0 knows nothing of leases, like one that is not told.
func (p *process) define() {
	if !p.old {
		p.Define(&p.w.share)
	}
}

func (p *process) renewalOf(step Step) time.Duration {
	taken := p.w.share
	taken.ShortRenewal = step.ShortRenewal || p.old
	return taken.Renewal()
}

func (w *world) setLease(seconds int) {
	w.share.LeaseSeconds = seconds
	for _, h := range w.hosts {
		if h.process != nil {
			h.process.define()
		}
	}
}

func (h *host) restartAs(old bool) {
	h.old = old
	h.start()
}

func (w *world) wantRenewal(h *host, renewal time.Duration, wantedTakes int) {
	w.t.Helper()
	w.run(15 * time.Second)
	if _, takes := w.measure(); w.server() != h || h.renewal != renewal || takes != wantedTakes {
		w.failf("%s serves: %t, with %v after %d takeovers; want %v and %d", h.name, w.server() == h, h.renewal, takes, renewal, wantedTakes)
	}
}

func TestNewLeaseRestartsTheExportInPlace(t *testing.T) {
	for seed := range uint64(10) {
		w := served(t, seed, 3)
		c := w.hosts[2] // which is not the best
		_ = w.move("c")
		w.wantRenewal(c, 90*time.Second, 1)
		c.releaseHangs = seed%2 == 0
		w.setLease(30)
		w.wantRenewal(c, 30*time.Second, 1)
	}
}

func TestShareMovesToAnOldGatewayOnlyWhenItsClientsRenewOften(t *testing.T) {
	for seed := range uint64(10) {
		w := served(t, seed, 3)
		a, b, c := w.hosts[0], w.hosts[1], w.hosts[2]
		b.restartAs(true)
		w.wantRenewal(a, client.ShareLeaseMin, 1)
		if err := w.move("b"); err == nil || !strings.Contains(err.Error(), "0.5.0") {
			w.failf("a move while the client renews after %v: got %v", w.idle.renewal, err)
		}
		w.lead(b) // it must not allow a long renewal before it has heard of all gateways
		w.run(time.Minute)
		w.wantRenewal(a, client.ShareLeaseMin, 0)
		a.process = nil
		w.wantRenewal(c, client.ShareLeaseMin, 1)
		_ = w.move("b")
		w.wantRenewal(b, client.ShareLeaseMin, 1)
		_ = w.move("c")
		w.wantRenewal(c, client.ShareLeaseMin, 1)
		b.restartAs(false)
		w.wantRenewal(c, 90*time.Second, 1)
	}
}

func TestOldGatewayTakesOverFromAHolderThatCannotServe(t *testing.T) {
	w := served(t, 1, 2)
	w.hosts[1].restartAs(true)
	w.wantRenewal(w.hosts[0], client.ShareLeaseMin, 1)
	w.hosts[0].noCarrier = true
	w.wantRenewal(w.hosts[1], client.ShareLeaseMin, 1)
}

func TestOldGatewayRestartsNoExportBesideAStranger(t *testing.T) {
	w := served(t, 1, 2)
	w.stranger = true
	w.run(time.Minute)
	w.hosts[1].restartAs(true)
	w.wantRenewal(w.hosts[0], client.ShareLeaseDefault, 0)
}

func TestRenewalIsShortUnderAnOldMasterAndBehindAPort(t *testing.T) {
	var d Definition
	d.Kind = client.ShareNFS
	var g Gateway
	g.Define(&d)
	g.Obey(0, 1, 0, &Order{Action: Take})
	if step := g.Next(0); step.Call != CallTake || !step.ShortRenewal {
		t.Errorf("under a master of 0.5.0: got %+v", step)
	}
	d.Port = client.SharePortFirst
	if got := d.Renewal(); got != client.ShareLeaseMin {
		t.Errorf("behind a port: got %v", got)
	}
}

func TestExpiryReachesTheMasterOnceDespiteLostMessages(t *testing.T) {
	var g Gateway
	m := NewMaster("volume", "a", 0)
	heard := ""
	for i, round := range []struct {
		expires           string
		arrives, answered bool
	}{{"x", false, false}, {"y", true, false}, {"z", true, true}, {"", true, true}} {
		number := uint64(i + 1)
		r, _ := g.Report(0, number)
		if round.expires != "" { // while the report is under way
			g.SeeLeases(ClientLeases{Expired: []Expiry{{Client: round.expires}}})
		}
		if round.arrives {
			m.Hear(0, Sender{Gateway: "a", Process: 1, Number: number}, r)
		}
		if round.answered {
			g.Obey(0, number, 0, &Order{})
		}
		for _, e := range m.Expiries() {
			heard += e.Client
		}
	}
	if r, _ := g.Report(0, 5); heard != "xyz" || len(r.Expired) > 0 {
		t.Errorf("the master has heard of %q, and the gateway still reports %v", heard, r.Expired)
	}
}
