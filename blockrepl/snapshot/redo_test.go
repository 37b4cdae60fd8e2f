package snapshot

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestBlockAheadOfItsSumDamagesNoSnapshot(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.img.UseSums(sumstest.Table())
	r.write(0, 4096, 1)
	r.take("a")
	r.write(0, 4096, 2)

	// A crash leaves the image with a later write than its sum, and loses the bitmap.
	f, err := os.OpenFile(r.img.Path(), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte{3}, 0); errors.Join(err, f.Close()) != nil {
		t.Fatal("the image was not changed:", err)
	}
	r.setSince(blocks{})
	r.img.BeginRedo()
	if err := r.Keep(r.seq, []image.Change{{Kind: record.KindZero, Len: 4096}}); err != nil {
		t.Fatal(err)
	}
	if r.Tidy(time.Second); r.Lacks() {
		t.Errorf("after the redo: %+v", r.Inventory())
	}
	r.wantFirstByte(r.Snapshots()[0], 1)
}
