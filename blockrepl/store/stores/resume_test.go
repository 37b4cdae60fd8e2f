package stores

import (
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

func epochOfA(counter uint64) record.Epoch {
	return record.Epoch{Counter: counter, Server: record.MustServerID("a")}
}

func votedState() saved.Hard {
	h := saved.Hard{Promised: epochOfA(4), Following: epochOfA(3), Life: 9, Lease: 2e9, Checkpoint: 40}
	h.State.Epoch, h.State.Number = epochOfA(3), 5
	return h
}

func TestLogMayBeAheadOfItsAnchorButNotBehind(t *testing.T) {
	home := datadir.Home{Vote: datadir.VoteOf(new(votedState())), Last: record.Pos{Seq: 50}}
	for name, row := range map[string]struct {
		change func(*saved.Hard)
		last   record.Seq
		lost   bool
	}{
		"equal":                {func(*saved.Hard) {}, 50, false},
		"a newer promise":      {func(h *saved.Hard) { h.Promised = epochOfA(5) }, 60, false},
		"cut by a newer epoch": {func(h *saved.Hard) { h.Following, h.State.Epoch = epochOfA(4), epochOfA(4) }, 45, false},
		"reset by a resync":    {func(h *saved.Hard) { h.Resync = &saved.Resync{Base: 45} }, 45, false},
		"shorter":              {func(*saved.Hard) {}, 49, true},
		"an older promise":     {func(h *saved.Hard) { h.Promised = epochOfA(3) }, 50, true},
		"an older roster":      {func(h *saved.Hard) { h.State.Number = 4 }, 50, true},
		"an older epoch":       {func(h *saved.Hard) { h.Following = epochOfA(2) }, 50, true},
		"an earlier life":      {func(h *saved.Hard) { h.Life = 0 }, 50, true},
	} {
		h := votedState()
		row.change(&h)
		if got := lossOf(&home, &h, record.Pos{Seq: row.last}); got != "" != row.lost {
			t.Errorf("%s: the loss is %q", name, got)
		}
	}
}

func TestLogGetsTheVotesOfItsAnchorAndKeepsItsCheckpoint(t *testing.T) {
	anchor := votedState()
	anchor.Promised, anchor.State.Epoch, anchor.Life, anchor.Resync = epochOfA(8), epochOfA(7), 10, &saved.Resync{}
	anchor.Following = epochOfA(7)
	want := anchor
	anchor.Checkpoint = 1
	if got := mergeVotes(votedState(), &anchor); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
