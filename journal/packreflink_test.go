package journal

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// The source is empty, so every file system refuses the reflinks.
func TestPaddingAlignsPayloadsAndRefusedReflinksAreWritten(t *testing.T) {
	empty, err := os.Create(filepath.Join(t.TempDir(), "image"))
	if err != nil {
		t.Fatal(err)
	}
	defer empty.Close()
	j := mustOpen(t, onDisk(t))
	j.packs.limit = 1 << 20
	l := mustLog(t, j, vol1)
	large := one(vol1, record.Pos{}, largeBytes, 1)
	var all []*record.Record
	// The first padding ends a group. Later batches cross index pages and the ends of files.
	for _, small := range []int{groupRecords - 1, 1, 200, 3, groupRecords, 50} {
		batch := chain(vol1, l.Last(), small, 100)
		for range 3 {
			mark := l.Padding(batch, large)
			if mark == nil {
				t.Fatalf("no padding after record %d", batch[len(batch)-1].Seq)
			}
			mark.Volume = vol1
			mark.Seal(epoch, batch[len(batch)-1].Pos(), 1)
			batch = append(batch, mark, one(vol1, mark.Pos(), largeBytes, 1))
		}
		mustWrite(t, l, Batch{Records: batch, Pack: true, ReflinkFrom: empty})
		all = append(all, batch...)
	}
	checkHolds(t, l, record.Pos{}, all)
	for _, r := range all {
		list, err := l.packedIndex(l.packOf(l.segmentOf(r.Seq), r.Seq), r.Seq, r.Seq)
		if err != nil {
			t.Fatal(err)
		}
		if at := list[0].at + record.HeaderSize; r.Length == largeBytes && at%payloadBlock != 0 {
			t.Errorf("the payload of record %d begins at %d", r.Seq, at)
		}
	}
	if l.Padding(nil, all[0]) != nil {
		t.Error("a small record gets a padding")
	}
}
