package changes_test

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestShortenedRecordNeverListsTooFewBlocks(t *testing.T) {
	rnd, s := seeded(t), storeOn(sumstest.New(), small)
	r := open(s, 0, 0)
	var h history
	for range 4 {
		r.Note(h.grow(rnd, 1000), size)
		must(t, r.Sync())
	}
	if was := r.Bytes(); r.Shorten() != was-r.Bytes() || r.Bytes() == was {
		t.Fatalf("%d of %d bytes are left", r.Bytes(), was)
	}
	crashed := open(s, h.last(), h.last())
	must(t, r.Sync())
	for _, r := range []*changes.Record{r, open(s, h.last(), h.last()), crashed} {
		if _, err := h.compare(t, rnd, r, 0); !errors.Is(err, changes.ErrUnknown) {
			t.Errorf("the forgotten changes: %v", err)
		}
		if _, err := h.compare(t, rnd, r, 2000); err != nil && r != crashed {
			t.Errorf("the later changes: %v", err)
		}
	}
}

// Bug: the record grew until its disk had no byte left.
func TestRecordStopsGrowingOnANearlyFullDisk(t *testing.T) {
	disk := sumstest.New()
	disk.Left = 100 << 20
	r := open(storeOn(disk, small), 0, 0)
	recs := make([]*record.Record, 1000)
	seq := record.Seq(0)
	for range 300 {
		for i := range recs {
			seq++
			recs[i] = change(record.KindWrite, seq, int64(seq)<<20, block)
		}
		r.Note(recs, record.MaxSize)
		must(t, r.Sync())
	}
	if r.Bytes() > 1<<20+2*block || r.Origin() == 0 {
		t.Errorf("the record has %d bytes, and reaches back to number %d", r.Bytes(), r.Origin())
	}
}
