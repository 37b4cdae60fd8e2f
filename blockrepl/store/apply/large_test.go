package apply

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestLargeWritesShareTheSyncsOfTheirOldContents(t *testing.T) {
	var recs []*record.Record
	noise := rand.NewChaCha8([32]byte{1})
	for i := range int64(15) { // the last six overwrite blocks that are saved already
		data := record.Alloc(1 << 20)
		noise.Read(data)
		recs = append(recs, record.NewWrite((i%9)<<20, data))
	}
	d := newTightDisk(t, recs...)
	appends := 0
	d.saving = func() { appends++ }
	var batches []record.Seq
	for seq, end := record.Seq(1), record.Seq(1+len(recs)); seq < end; {
		last, _, failed := d.step(seq+1, end)
		if failed != nil {
			t.Fatal(failed.err)
		}
		batches = append(batches, last-seq)
		seq = last
	}
	if want := []record.Seq{1, 4, 4, 4, 1, 1}; !slices.Equal(batches, want) || appends != 3 {
		t.Errorf("got batches of %v records and %d appends of old contents, want %v and 3", batches, appends, want)
	}
	v, err := d.snapshotStore.LookAt(d.snapshotStore.Snapshots()[0], 1)
	d.must(err)
	defer v.Close()
	got := make([]byte, erasedBytes)
	if d.must(v.ReadAt(got, 0)); !bytes.Equal(got, d.data) {
		t.Error("the snapshot has changed")
	}
}
