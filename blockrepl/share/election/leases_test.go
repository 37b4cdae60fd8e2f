package election

import (
	"testing"
	"time"
)

// define tells a process the share. A gateway of 0.5.0 knows nothing of leases, like one that is not told.
func (p *process) define() {
	if !p.old {
		p.Define(&p.w.share)
	}
}

func (h *host) restartAs(old bool) {
	h.old = old
	h.start()
}

func TestOldGatewayTakesAnNFSShareLast(t *testing.T) {
	for old := 1; old <= 2; old++ {
		w := served(t, 1, 3)
		w.hosts[old].restartAs(true)
		for _, want := range []*host{w.hosts[0], w.hosts[3-old], w.hosts[old]} {
			w.run(15 * time.Second)
			if w.server() != want {
				w.failf("%s does not serve the share", want.name)
			}
			want.process = nil
		}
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
			g.SeeExpiries([]Expiry{{Client: round.expires}})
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
