package journal

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A random lookup of an old record reads one table block. Bug: memtables left no cache for the indexes, which
// were reread each time.
func TestIndexesStayInMemory(t *testing.T) {
	const records = 5000
	j := mustOpen(t, Options{Dir: "j", FS: vfs.NewMem(), ReserveBytes: -1, MemTableBytes: 4 << 20})
	defer mustClose(t, j)
	l := mustLog(t, j, vol1)
	for l.Last().Seq < records {
		mustWrite(t, l, Batch{Records: chain(vol1, l.Last(), 100, 4096)})
	}
	if err := dbOf(j).Flush(); err != nil {
		t.Fatal(err)
	}
	before := dbOf(j).Metrics().BlockCache.Misses
	rnd := rand.New(rand.NewPCG(1, 1))
	for range records {
		r, err := l.Get(record.Seq(1 + rnd.IntN(records)))
		if err != nil {
			t.Fatal(err)
		}
		r.Free()
	}
	if got := dbOf(j).Metrics().BlockCache.Misses - before; got > records*5/4 {
		t.Errorf("%d blocks were read for %d records", got, records)
	}
}
