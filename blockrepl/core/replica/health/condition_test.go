package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

func serverNamed(name string) roster.Server {
	return roster.Server{ID: record.MustServerID(name), Incarnation: record.Incarnation{1}}
}

// factsAt returns the facts of a server in a healthy volume of a, b and c, led by a, changed by phrases such as
// "a dead, b out".
func factsAt(t *testing.T, self, text string) *Facts {
	st := &wire.State{}
	st.Epoch, st.OnDegraded = record.Epoch{Counter: 1, Server: serverNamed("a").ID}, roster.Majority
	f := &Facts{Self: serverNamed(self), Role: wire.RoleSlave, State: st, InForce: st, Newest: st, Promised: st.Epoch,
		Master: Master{Serving: true}, Slave: Slave{Master: st.Master(), Joined: true}}
	if self == "a" {
		f.Role = wire.RoleMaster
	}
	for _, name := range []string{"a", "b", "c"} {
		s := serverNamed(name)
		if st.Roster = st.Admit(s); name != self {
			f.Peers = append(f.Peers, Peer{Server: s, Role: roster.Copy, State: Live, Linked: true, Joined: true, Waited: true, Matches: true, Follows: true})
		}
	}
	for phrase := range strings.SplitSeq(text, ",") {
		w := strings.Fields(phrase)
		id := serverNamed(w[0]).ID
		switch p := f.Peer(id); w[1] {
		case "fine":
		case "dead":
			p.State, p.Linked = Down, false
		case "silent":
			p.State, p.Silent = Down, true
		case "out":
			st.Roster = st.Drop(id, false)
		case "witness":
			st.Roster = st.Appoint(id, roster.Witness)
		case "async":
			st.Roster = st.Drop(id, false).Appoint(id, roster.Async)
			p.Role, p.Waited = roster.Async, false
		case "lagging":
			p.State = CatchUp
		case "copied":
			p.State = Resync
		case "apart":
			p.State, p.Joined = Probe, false
		case "resyncing":
			st.Roster, f.Resyncing = st.Drop(id, false), true
		case "distrusted":
			f.DistrustReason = "its journal is older"
		case "blank":
			p.StatusMessage, p.Emptied = &wire.StatusMessage{Incarnation: p.Incarnation}, true
		case "unjoined":
			f.Slave.Joined = false
		default:
			t.Fatalf("unknown phrase %q", phrase)
		}
	}
	return f
}

func TestConditionNamesTheCauseAndTheNextStep(t *testing.T) {
	for _, c := range []struct {
		self, facts string
		state       Condition
		why         Why
		next        string
	}{
		{"a", "a fine", Healthy, "", ""},
		{"b", "b fine", Healthy, "", ""},
		{"a", "c dead", Suspended, WhyWaitsFor, "start [c]; forget [c]"},
		{"a", "b dead, c dead", Suspended, WhyCutOff, "reach [b c]; forget [b]"},
		{"b", "c out", Degraded, WhyOutOfSync, ""},
		{"b", "b out", CatchingUp, WhyNotYet, ""},
		{"b", "a dead", Suspended, WhyNoLink, "start [a]; promote []"},
		{"c", "c out, c unjoined, a blank, b blank", Suspended, WhyNotLeading, "restore [a b]; promote [c]"},
		{"b", "b out, a dead", Suspended, WhyNoLink, "promote [c]; start [a]"},

		{"b", "b resyncing", Resyncing, WhyResyncing, ""},
		{"b", "b resyncing, c out, a dead", Suspended, WhyNoLink, "start [a]"},
		{"b", "b resyncing, a dead", Suspended, WhyNoLink, "start [a]; status [c]"},
		{"b", "b resyncing, c out, a silent", Suspended, WhySilent, "status [a]"},
		{"b", "b resyncing, c out, b unjoined", Suspended, WhyNotLeading, "status [a]"},

		{"a", "c async", Healthy, "", ""},
		{"a", "c async, c lagging", Healthy, "", ""},
		{"a", "c async, c dead", Degraded, WhyAsyncDown, ""},
		{"a", "c async, c copied", Degraded, WhyAsyncResyncs, "await-resync [c]"},
		{"a", "c async, c apart", Degraded, WhyAsyncApart, ""},
		{"a", "b async, b copied, c out", Degraded, WhyOutOfSync, ""},

		{"c", "c witness", Healthy, "", ""},
		{"c", "c resyncing, c witness", Healthy, "", ""},
		{"c", "c resyncing, c witness, c distrusted", Diverged, WhyNotBelieved, "forget [c a]"},
		{"c", "c witness, a dead", Suspended, WhyNoWord, "status [b]"},
		{"c", "c witness, b out, a dead", Suspended, WhyNoWord, "start [a]"},
		{"c", "c witness, b out, a silent", Suspended, WhyNoWord, "status [a]"},
	} {
		state, reasons, advice := factsAt(t, c.self, c.facts).Condition()
		var why Why
		if len(reasons) > 0 {
			why = reasons[0].Why
		}
		var steps []string
		for _, a := range advice {
			steps = append(steps, fmt.Sprint(a.Do, " ", slices.Concat(a.Servers, a.At)))
		}
		if next := strings.Join(steps, "; "); state != c.state || why != c.why || next != c.next {
			t.Errorf("at %s, %s: got %s, %s, next %q; want %s, %s, next %q", c.self, c.facts, state, why, next, c.state, c.why, c.next)
		}
	}
}
