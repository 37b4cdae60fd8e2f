package apply

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// tableCounter counts the bytes that pebble writes to its tables.
type tableCounter struct {
	vfs.FS
	bytes atomic.Int64
}

func (c *tableCounter) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := c.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return countedTable{f, c}, nil
}

type countedTable struct {
	vfs.File
	counter *tableCounter
}

func (f countedTable) Write(p []byte) (int, error) {
	f.counter.bytes.Add(int64(len(p)))
	return f.File.Write(p)
}

// uncompressed returns count writes of n bytes that follow from.
func uncompressed(t *testing.T, from record.Pos, count, n int) (recs []*record.Record) {
	for range count {
		rec, err := record.NewStored(0, int64(n), record.CodecNone, append(record.Alloc(n)[:0], strings.Repeat("x", n)...))
		if err != nil {
			t.Fatal(err)
		}
		rec.Volume = record.VolumeID{1}
		rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, from, 1)
		from = rec.Pos()
		recs = append(recs, rec)
	}
	return recs
}

// costOfWrites applies 48 MiB of writes in one of a server's stores, and trims the journal at each checkpoint. It returns
// the number of checkpoints, and the bytes to tables for each byte that was written once the memtable had its full size.
func costOfWrites(t *testing.T, stores, writeBytes int) (checkpoints int, toTables float64) {
	const batchBytes, warmBytes, totalBytes = 256 << 10, 20 << 20, 48 << 20
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		tables := &tableCounter{FS: vfs.NewMem()}
		j, err := journal.Open(journal.Options{Dir: "/journal", FS: tables, ReserveBytes: -1, Pool: journal.NewPool(stores)})
		must(err)
		defer j.Close()
		log, err := j.Log(record.VolumeID{1})
		must(err)
		v := newVolume(t)
		a, c, _ := disks(t, v, nil)
		a.log = func() *journal.Log { return log }
		go a.Run()
		defer a.Close()
		go c.Run()
		defer c.Close()

		for written := 0; written < totalBytes; written += batchBytes {
			if written == warmBytes {
				tables.bytes.Store(0)
			}
			pending, err := log.Write(journal.Batch{Records: uncompressed(t, log.Last(), batchBytes/writeBytes, writeBytes)})
			must(err)
			must(pending.Wait())
			if v.synced >= log.First() { // one batch late, as in a busy volume
				checkpoints++
				must(log.Trim(v.synced))
			}
			a.To(log.Last().Seq)
			synctest.Wait()
		}
		toTables = float64(tables.bytes.Load()) / (totalBytes - warmBytes)
	})
	return checkpoints, toTables
}

// Bug: checkpoints were as far apart as for a whole memtable, so most records were written again, to a table.
func TestFewSmallWritesReachTheTablesOfASharedJournal(t *testing.T) {
	for _, c := range []struct{ stores, writeBytes int }{{4, 4 << 10}, {4, 64 << 10}, {12, 4 << 10}} {
		_, got := costOfWrites(t, c.stores, c.writeBytes)
		t.Logf("%+v: %.2f bytes to tables for each byte", c, got)
		if got > 0.3 {
			t.Errorf("%+v: want at most 0.3", c)
		}
	}
}

func TestOnlySmallWritesToASharedJournalCauseMoreCheckpoints(t *testing.T) {
	for _, c := range []struct{ stores, writeBytes int }{{1, 64 << 10}, {12, 256 << 10}} {
		if got, _ := costOfWrites(t, c.stores, c.writeBytes); got != 1 {
			t.Errorf("%+v: got %d checkpoints, want 1", c, got)
		}
	}
}
