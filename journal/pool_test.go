package journal

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // the second one empties the pools of buffers
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// memoryOf writes 240 MiB to a pool's journals, and returns the size of their memtables and the growth of the heap.
// With cgo, the heap lacks the memtables.
func memoryOf(t *testing.T, journals int) (memTables, heap int64) {
	before := liveHeap()
	pool := NewPool(journals)
	for range journals {
		j, err := Open(Options{Dir: t.TempDir(), Pool: pool, Abandonable: true, ReserveBytes: -1, MemTableBytes: memTableSize})
		noError(t, err)
		defer mustClose(t, j)
		l := mustLog(t, j, vol1)
		for range 240 / journals {
			mustWrite(t, l, Batch{Records: chain(vol1, l.Last(), 256, 4096)})
			noError(t, l.Trim(l.Last().Seq))
			// Pebble's queue of memtables still points to flushed ones until it outgrows its array. How many those are
			// depends on how far the flushes have lagged, so let none lag.
			synctest.Wait()
		}
		noError(t, dbOf(j).Flush())
		synctest.Wait()
		m := dbOf(j).Metrics().MemTable
		memTables += int64(m.Size + m.ZombieSize)
	}
	return memTables, liveHeap() - before
}

func TestTwelveJournalsNeedLittleMoreMemoryThanOne(t *testing.T) {
	var tables1, heap1, tables12, heap12 int64
	synctest.Test(t, func(t *testing.T) { tables12, heap12 = memoryOf(t, 12) })
	synctest.Test(t, func(t *testing.T) { tables1, heap1 = memoryOf(t, 1) })
	t.Logf("memtables: %d and %d MiB, heap: %d and %d MiB", tables1>>20, tables12>>20, heap1>>20, heap12>>20)
	if max(tables12, heap12) > max(tables1, heap1)*3/2 {
		t.Error("twelve journals need more than 1.5 times the memory of one")
	}
}

func TestIdleJournalOfAPoolKeepsNoSpareFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := dataDiskOptions(vfs.NewMem(), "j")
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		spares := func() []string {
			names, err := o.FS.List(o.Dir)
			noError(t, err)
			return slices.DeleteFunc(names, func(n string) bool { return !strings.HasPrefix(n, oldPrefix) && !strings.HasPrefix(n, payloadPrefix) })
		}
		for range 2 { // the second load must wake the janitor
			for i := range 400 { // enough for a compaction
				mustWrite(t, l, Batch{Records: chain(vol1, l.Last(), 20, 1000+i%2*1000)})
			}
			noError(t, l.Trim(l.Last().Seq))
			synctest.Wait()
			if len(spares()) == 0 {
				t.Fatal("a busy journal has no spare files")
			}
			time.Sleep(2 * idleAfter)
			if got := spares(); len(got) > 0 {
				t.Errorf("an idle journal keeps %v", got)
			}
		}
	})
}
