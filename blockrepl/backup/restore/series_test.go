package restore_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// meteredContent counts the bytes that are written to it.
type meteredContent struct {
	modeltest.Frozen
	wrote int64
}

func (c *meteredContent) Write(p []byte, off int64) error {
	c.wrote += int64(len(p))
	return c.Frozen.Write(p, off)
}

func TestSeriesMovesOnlyTheDifferences(t *testing.T) {
	for _, version1 := range []bool{false, true} {
		w, m := modeltest.FilledWorld(t, 8, 2*archive.ChunkBytes, version1)
		ctx := t.Context()
		var series restore.Series
		var images [][]byte
		for i := range 8 {
			w.Scatter(10, 2*archive.ChunkBytes)
			if i%2 == 1 {
				w.Add(record.NewTrim(int64(i)*archive.BlockBytes, archive.BlockBytes))
				w.Writes(0)
				tally := sums.NewTally()
				tally.Count(0, sums.Append(nil, 0, w.Image))
				if base := w.NextBase(retention.Keep{}); restore.PutDigests(ctx, w.Up[0].Archive, base, tally.Digests) != nil {
					t.Fatal("the digests are not stored")
				}
			}
			w.Scatter(10, 2*archive.ChunkBytes)
			w.Send(0, false)
			plan, err := restore.NewPlan(ctx, w.Up[0].Archive, modeltest.Through(w.Commit))
			if err == nil {
				series, err = series.With(ctx, plan, archive.Snapshot{})
			}
			if err != nil {
				t.Fatal(err)
			}
			images = append(images, bytes.Clone(w.Image))
		}
		if cost, err := series.Cost(ctx); err != nil || cost.Data != 2*archive.ChunkBytes || cost.Old < 7*19*archive.BlockBytes || cost.Old > 7*21*archive.BlockBytes {
			t.Errorf("got the cost %+v, %v", cost, err)
		}
		spoiled := &modeltest.Frozen{Memory: modeltest.Memory{Bytes: bytes.Clone(images[6])}}
		spoiled.Bytes[0]++
		if _, err := series[7].Advance(ctx, series[6], spoiled); !errors.Is(err, objstore.ErrCorrupt) {
			t.Errorf("a wrong byte passes the check of the last base: %v", err)
		}
		for from := range series {
			for to := max(0, from-2); to < min(from+3, len(series)); to++ { // a later snapshot may have an earlier base
				m.Fetched = 0
				content := &meteredContent{Frozen: modeltest.Frozen{Memory: modeltest.Memory{Bytes: bytes.Clone(images[from])}}}
				if _, err := series[to].Advance(ctx, series[from], content); err != nil || !bytes.Equal(content.Bytes, images[to]) {
					t.Fatalf("from stage %d to %d: another content, or %v", from, to, err)
				}
				if to == from+1 && (content.wrote > 20*archive.BlockBytes || m.Fetched > 45*archive.BlockBytes) {
					t.Errorf("stage %d writes %d bytes, and fetches %d", to, content.wrote, m.Fetched)
				}
			}
		}
	}
}
