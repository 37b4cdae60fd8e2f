package restore_test

import (
	"bytes"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A source of 0.4.0 stores a whole chunk for each scattered block.
func TestChunksOfVersion1CountWithTheirStoredSize(t *testing.T) {
	a := &archive.Archive{Store: storetest.LoadFixture(t, "../archive/testdata/v1.txt"), Volume: modeltest.VolumeID}
	p, err := restore.PlanNewest(t.Context(), a)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := p.BaseBytes(t.Context()); err != nil || got <= 0 || got > 4096 {
		t.Errorf("a base of %d bytes counts as %d: %v", p.Base.Size, got, err)
	}
}

func TestThinChunksCountByTheirSizeAsALayerToo(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 11, 64*archive.BlockBytes, true)
	w.Scatter(1, 64*archive.BlockBytes)
	b := w.NextBase(retention.Keep{})
	bytes, err := restore.PlanBaseOnly(w.Up[0].Archive, b, archive.TimedPos{}).BaseBytes(t.Context())
	if err != nil || len(b.Layers) != 2 || bytes < 64*archive.BlockBytes || bytes > 2*64*archive.BlockBytes {
		t.Errorf("64 blocks in %d layers count as %d bytes, %v", len(b.Layers), bytes, err)
	}
}

func TestCompressedChunksCountByTheirData(t *testing.T) {
	const data = 64 * archive.BlockBytes
	w, _ := modeltest.FilledWorld(t, 12, data, true)
	w.Add(record.NewWrite(0, bytes.Repeat([]byte{1}, data)))
	w.CommitTo(w.Last().Seq)
	for _, version1 := range []bool{true, false} {
		w.Version1 = version1
		w.Scatter(1, data)
		b := *w.NextBase(retention.Keep{})
		b.Size = 2 * restore.UnsampledMax
		got, err := restore.PlanBaseOnly(w.Up[0].Archive, &b, archive.TimedPos{}).BaseBytes(t.Context())
		if err != nil || got < data || got > 8*data {
			t.Errorf("%d bytes in a base of version %d count as %d: %v", data, b.Version, got, err)
		}
	}
}
