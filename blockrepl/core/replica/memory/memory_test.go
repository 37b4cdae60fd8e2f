package memory

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A peer's greeting proves a loss only if nothing else explains it.
func TestLossIsDetectedFromAPeersMemory(t *testing.T) {
	a, b := roster.Server{ID: record.MustServerID("a"), Incarnation: record.Incarnation{1}}, roster.Server{ID: record.MustServerID("b")}
	epoch := func(n uint64) record.Epoch { return record.Epoch{Counter: n, Server: b.ID} }
	state := func(n uint64, sync ...roster.Server) wire.State {
		return wire.State{Roster: roster.Roster{Epoch: epoch(n), Number: 1, InSync: sync}}
	}
	ours := state(2, a, b)
	knows := func(e record.Epoch, last record.Seq, who roster.Server) *wire.StatusMessage {
		return &wire.StatusMessage{State: ours, Following: epoch(2), Memory: []wire.Memory{{Server: a.ID, Incarnation: who.Incarnation, Epoch: e, Durable: record.Pos{Seq: last}}}}
	}
	accepted := func(number uint64) *wire.StatusMessage {
		return &wire.StatusMessage{State: ours, Following: epoch(2), Memory: []wire.Memory{{Server: a.ID, Incarnation: a.Incarnation, Epoch: epoch(2), Durable: record.Pos{Sum: number}}}}
	}
	for _, c := range []struct {
		name string
		g    *wire.StatusMessage
		loss bool // accepted since
		want health.Why
	}{
		{"it remembers as much", knows(epoch(2), 10, a), false, ""},
		{"it remembers more", knows(epoch(2), 11, a), false, health.WhyAcknowledged},
		{"it remembers a newer epoch", knows(epoch(3), 5, a), false, health.WhyRemembered},
		{"it remembers more of an older epoch", knows(epoch(1), 99, a), false, ""},
		{"it remembers the data directory before", knows(epoch(2), 11, b), false, ""},
		{"it remembers a newer roster of a witness", accepted(2), false, health.WhyAcceptedLater},
		{"it remembers the same roster of a witness", accepted(1), false, ""},
		{"it has this one in sync in an epoch that was not promised", &wire.StatusMessage{State: state(4, a, b)}, false, health.WhyNeverPromised},
		{"more is committed", &wire.StatusMessage{State: ours, Following: epoch(1), Committed: 11}, false, health.WhyCommittedThere},
		{"more was committed, and given up", &wire.StatusMessage{State: ours, Following: epoch(1), Committed: 11}, true, ""},
	} {
		starts := []wire.EpochStart{{Epoch: epoch(1), First: record.Pos{Seq: 1}}, {Epoch: epoch(2), First: record.Pos{Seq: 12}, Loss: c.loss}}
		own := Own{Side: &epochs.Side{State: &ours, Following: epoch(2), Journal: epochs.Journal{Epochs: starts, Last: 10}}, Server: a, Promised: epoch(3)}
		if got := own.Lost(b.ID, c.g); got.Why != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
