package sums_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
)

func TestOpenAtGivesTheSumsOfThatStampOrFails(t *testing.T) {
	d := sumstest.New()
	s := sums.NewStore(d, "d")
	table := s.Open(sums.Options{ID: id, Blocks: blocks, Blank: true})
	stamps := map[sums.Sum]sums.Stamp{}
	for _, sum := range []sums.Sum{10, 20} {
		table.Set(sums.Update{Hi: 1, Sums: []sums.Sum{sum}})
		table.Sync()
		stamps[sum] = table.Stamp()
	}
	table.Close()
	if _, err := s.OpenAt(id, stamps[20]+1); err == nil {
		t.Error("a log that lacks the stamp was opened")
	}
	for want, stamp := range stamps {
		old, err := s.OpenAt(id, stamp)
		if err != nil {
			t.Fatal(err)
		}
		var got [1]sums.Sum
		if old.Get(got[:], 0); got[0] != want {
			t.Errorf("at stamp %d: got sum %v, want %v", stamp, got[0], want)
		}
		old.Close()
	}
	table = open(d, stamps[20], false)
	table.Fold()
	table.Close()
	if _, err := s.OpenAt(id, stamps[10]); err == nil {
		t.Error("a log that was folded after the stamp was opened")
	}
}
