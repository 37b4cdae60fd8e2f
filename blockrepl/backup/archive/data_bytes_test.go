package archive

import (
	"bytes"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A source of 0.4.0 stores a whole chunk for each scattered block.
func TestChunksOfVersion1CountWithTheirStoredSize(t *testing.T) {
	a := &Archive{Store: loadFixture(t, "testdata/v1.txt"), Volume: volumeID}
	p, err := a.PlanNewest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := p.BaseBytes(t.Context()); err != nil || got <= 0 || got > 4096 {
		t.Errorf("a base of %d bytes counts as %d: %v", p.Base.Size, got, err)
	}
}

func TestThinChunksCountByTheirSizeAsALayerToo(t *testing.T) {
	w, _ := filledWorld(t, 11, 64*blockBytes, true)
	w.scatter(1, 64*blockBytes)
	b := w.nextBase(Keep{})
	bytes, err := w.up[0].Archive.planBaseOnly(b, TimedPos{}).BaseBytes(t.Context())
	if err != nil || len(b.Layers) != 2 || bytes < 64*blockBytes || bytes > 2*64*blockBytes {
		t.Errorf("64 blocks in %d layers count as %d bytes, %v", len(b.Layers), bytes, err)
	}
}

func TestCompressedChunksCountByTheirData(t *testing.T) {
	const data = 64 * blockBytes
	w, _ := filledWorld(t, 12, data, true)
	w.add(record.NewWrite(0, bytes.Repeat([]byte{1}, data)))
	w.commitTo(w.last().Seq)
	for _, version1 := range []bool{true, false} {
		w.version1 = version1
		w.scatter(1, data)
		b := *w.nextBase(Keep{})
		b.Size = 2 * unsampledMax
		got, err := w.up[0].Archive.planBaseOnly(&b, TimedPos{}).BaseBytes(t.Context())
		if err != nil || got < data || got > 8*data {
			t.Errorf("%d bytes in a base of version %d count as %d: %v", data, b.Version, got, err)
		}
	}
}
