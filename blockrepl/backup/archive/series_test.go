package archive

import (
	"bytes"
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// meteredContent counts the bytes that are written to it.
type meteredContent struct {
	frozen
	wrote int64
}

func (c *meteredContent) Write(p []byte, off int64) error {
	c.wrote += int64(len(p))
	return c.frozen.Write(p, off)
}

func TestSeriesMovesOnlyTheDifferences(t *testing.T) {
	for _, version1 := range []bool{false, true} {
		w, m := filledWorld(t, 8, 2*ChunkBytes, version1)
		ctx := t.Context()
		var series Series
		var images [][]byte
		for i := range 8 {
			w.scatter(10, 2*ChunkBytes)
			if i%2 == 1 {
				w.add(record.NewTrim(int64(i)*blockBytes, blockBytes))
				w.writes(0)
				tally := sums.NewTally()
				tally.Count(0, sums.Append(nil, 0, w.image))
				if base := w.nextBase(Keep{}); w.up[0].Archive.putDigests(ctx, base, tally.Digests) != nil {
					t.Fatal("the digests are not stored")
				}
			}
			w.scatter(10, 2*ChunkBytes)
			w.send(0, false)
			plan, err := w.up[0].Archive.Plan(ctx, through(w.commit))
			if err == nil {
				series, err = series.With(ctx, plan, Snapshot{})
			}
			if err != nil {
				t.Fatal(err)
			}
			images = append(images, bytes.Clone(w.image))
		}
		if cost, err := series.Cost(ctx); err != nil || cost.Data != 2*ChunkBytes || cost.Old < 7*19*blockBytes || cost.Old > 7*21*blockBytes {
			t.Errorf("got the cost %+v, %v", cost, err)
		}
		spoiled := &frozen{memory{bytes.Clone(images[6])}}
		spoiled.b[0]++
		if _, err := series[7].Advance(ctx, series[6], spoiled); !errors.Is(err, ErrCorrupt) {
			t.Errorf("a wrong byte passes the check of the last base: %v", err)
		}
		for from := range series {
			for to := max(0, from-2); to < min(from+3, len(series)); to++ { // a later snapshot may have an earlier base
				m.fetched = 0
				content := &meteredContent{frozen: frozen{memory{bytes.Clone(images[from])}}}
				if _, err := series[to].Advance(ctx, series[from], content); err != nil || !bytes.Equal(content.b, images[to]) {
					t.Fatalf("from stage %d to %d: another content, or %v", from, to, err)
				}
				if to == from+1 && (content.wrote > 20*blockBytes || m.fetched > 45*blockBytes) {
					t.Errorf("stage %d writes %d bytes, and fetches %d", to, content.wrote, m.fetched)
				}
			}
		}
	}
}
