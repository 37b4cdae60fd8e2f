package scrub

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestInheritedPatchGetsTheRecordsThatItsSenderLacked(t *testing.T) {
	old := []byte("abcdef")
	p := &sums.Patch{Block: 1, Before: sums.Of(1, old)}
	for _, x := range []record.Extent{{Lo: 4000, Hi: 4097}, {Lo: 4099, Hi: 4101}, {Lo: 8192, Hi: 9000}} {
		rec := &record.Record{Header: record.Header{Kind: record.KindZero, Offset: x.Lo, Length: x.Len()}}
		if err := (patchList{Patches: []*sums.Patch{p}}).redo(rec); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := string(p.Complete(old)), "\x00bc\x00\x00f"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
