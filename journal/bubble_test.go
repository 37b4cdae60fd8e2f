package journal

import (
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// The simulator runs journals in bubbles, one after another in the same process:
// all goroutines must end with Close, and nothing may be shared between bubbles.
func TestJournalRunsInSuccessiveBubbles(t *testing.T) {
	for range 3 {
		synctest.Test(t, func(t *testing.T) {
			fs := vfs.NewCrashableMem()
			o := options(t, fs)
			j := mustOpen(t, o)
			l := mustLog(t, j, vol1)
			recs := chain(vol1, record.Pos{}, 500, 3000)
			for i := 0; i < 500; i += 10 {
				mustWrite(t, l, Batch{Records: recs[i : i+10]})
				if err := l.Trim(record.Seq(i)); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait()
			o.FS = fs.CrashClone(vfs.CrashCloneCfg{})
			mustClose(t, j)
			j = mustOpen(t, o)
			l = mustLog(t, j, vol1)
			checkHolds(t, l, l.Begin(), recs[l.Begin().Seq:])
			mustClose(t, j)
		})
	}
}

// tableBytes returns the size of the tables, including their small keys.
func tableBytes(j *Journal) int64 {
	m := dbOf(j).Metrics()
	return int64(m.Table.Local.LiveSize)
}

func TestTrimFreesTables(t *testing.T) {
	const memTable = 256 << 10
	synctest.Test(t, func(t *testing.T) {
		o := options(t, vfs.NewMem())
		o.MemTableBytes = memTable
		j := mustOpen(t, o)
		l, idle := mustLog(t, j, vol1), mustLog(t, j, vol2)
		mustWrite(t, idle, Batch{Records: chain(vol2, record.Pos{}, 20, 3000)})
		for i := range 40 {
			mustWrite(t, l, Batch{Records: chain(vol1, l.Last(), 100, 3000), Meta: []MetaOp{{"k", []byte{byte(i)}}}})
		}
		synctest.Wait()
		if got := tableBytes(j); got < 11<<20 {
			t.Fatalf("tables have %d bytes; the test wants most of 12 MB in them", got)
		}
		if err := l.Trim(l.Last().Seq - 10); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if got := tableBytes(j); got > 3*memTable {
			t.Errorf("after the trim tables have %d bytes, want at most three memtables", got)
		}
		if rep, err := idle.Verify(t.Context(), nil); err != nil || rep.Err() != nil || rep.Records != 20 {
			t.Errorf("the other volume: %+v, %v", rep, err)
		}
		// A healthy volume trims soon: little data reaches a table, and none accumulates.
		for i := range 400 {
			mustWrite(t, l, Batch{Records: chain(vol1, l.Last(), 20, 3000), Meta: []MetaOp{{"k", []byte{byte(i)}}}})
			if err := l.Trim(l.Last().Seq - 10); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if got := tableBytes(j); got > 4*memTable {
			t.Errorf("after 24 MB tables have %d bytes, want at most four memtables", got)
		}
		m := dbOf(j).Metrics()
		if got := m.Levels[0].Sublevels; got > 2*compactEvery {
			t.Errorf("%d tables lie above each other, want at most %d", got, 2*compactEvery)
		}
		if rep, err := l.Verify(t.Context(), nil); err != nil || rep.Err() != nil || rep.Records != 10 {
			t.Errorf("Verify: %+v, %v", rep, err)
		}
		mustClose(t, j)
	})
}

func TestResetAndDropFreeTables(t *testing.T) {
	const memTable = 256 << 10
	synctest.Test(t, func(t *testing.T) {
		o := options(t, vfs.NewMem())
		o.MemTableBytes = memTable
		j := mustOpen(t, o)
		for _, v := range []record.VolumeID{vol1, vol2} {
			for range 10 {
				l := mustLog(t, j, v)
				mustWrite(t, l, Batch{Records: chain(v, l.Last(), 200, 3000)})
			}
		}
		mustWrite(t, mustLog(t, j, vol1), Batch{Reset: &record.Pos{Seq: 9, Sum: 9}})
		synctest.Wait()
		if got := tableBytes(j); got > 7<<20 {
			t.Errorf("after the reset tables have %d bytes, want those of the other volume", got)
		}
		if err := j.DropVolume(vol2); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if got := tableBytes(j); got > memTable {
			t.Errorf("after the drop tables have %d bytes", got)
		}
		mustClose(t, j)
	})
}

// A busy volume is trimmed after each checkpoint. The records between the last trim and the flush of a full memtable
// reached a table, although the next trim deleted them.
func TestRecordsThatAreTrimmedSoonStayOutOfTables(t *testing.T) {
	const batch, trimEvery, count = 10, 300, 6000 // records; a memtable holds three trims and a quarter
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewCrashableMem()
		o := options(t, fs)
		o.MemTableBytes = 4 << 20
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		recs := chain(vol1, record.Pos{}, count, 4096)
		inTables := func() int64 { return int64(dbOf(j).Metrics().Levels[0].TableBytesFlushed) }
		var whileGrowing int64
		for n := batch; n <= count; n += batch {
			mustWrite(t, l, Batch{Records: recs[n-batch : n]})
			if n%trimEvery == 0 {
				if err := l.Trim(record.Seq(n - batch)); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait()
			if n == count/2 { // pebble starts with small memtables
				whileGrowing = inTables()
			}
		}
		written := bytesOf(recs[count/2:])
		if got := inTables() - whileGrowing; got > written/25 {
			t.Errorf("%d of %d bytes reached a table", got, written)
		}
		o.FS = fs.CrashClone(vfs.CrashCloneCfg{})
		mustClose(t, j)
		l = mustLog(t, mustOpen(t, o), vol1)
		if l.Begin().Seq > count-batch {
			t.Fatalf("after a power cut the log begins after %d, and lacks records that were never trimmed", l.Begin().Seq)
		}
		checkHolds(t, l, l.Begin(), recs[l.Begin().Seq:])
	})
}
