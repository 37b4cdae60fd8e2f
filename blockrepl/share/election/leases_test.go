package election

import (
	"testing"
)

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
