package journal

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// fullAfterACrash returns a journal's disk after a crash with large logs, which another writer has filled
// completely. A smaller size leaves no space for the ballast.
func fullAfterACrash(t *testing.T, size int64) (Options, []*record.Record) {
	mem := vfs.NewCrashableMem()
	small := &smallDisk{FS: mem, t: t}
	small.size.Store(size)
	o := options(t, small)
	o.MemTableBytes, o.ReserveBytes = 4<<20, 16<<20
	j := mustOpen(t, o)
	time.Sleep(2 * cleanEvery)
	j.Free() // as the server does all the time
	synctest.Wait()
	l := mustLog(t, j, vol1)
	recs := chain(vol1, record.Pos{}, 2000, 3000)
	for i := 0; i < len(recs); i += 100 {
		mustWrite(t, l, Batch{Records: recs[i : i+100]})
	}
	disk := &smallDisk{FS: mem.CrashClone(vfs.CrashCloneCfg{}), t: t}
	mustClose(t, j)
	disk.size.Store(disk.used())
	o.FS = disk
	return o, recs
}

// A server whose disk was full did not start: pebble had no space for the content of its logs.
func TestJournalOpensOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, recs := fullAfterACrash(t, 1<<30)
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		checkHolds(t, l, record.Pos{}, recs)
		o.FS.(*smallDisk).size.Add(-4 << 20) // the tables are smaller than the logs by this much
		if got := j.Free(); got != 0 {
			t.Errorf("Free = %d, want nothing for clients", got)
		}
		mustWrite(t, l, Batch{Meta: []MetaOp{{"epoch", []byte("2")}}, Urgent: true})
		next := chain(vol1, l.Last(), 1, 3000)
		if _, err := l.Write(Batch{Records: next}); !errors.Is(err, ErrNoSpace) {
			t.Errorf("a client's write: %v, want ErrNoSpace", err)
		}
		if n := j.ballast.bytes(); n != 0 {
			t.Errorf("the ballast still has %d bytes", n)
		}
		o.FS.(*smallDisk).size.Add(1 << 30)
		time.Sleep(2 * cleanEvery)
		mustWrite(t, l, Batch{Records: next})
		synctest.Wait()
		if n := j.ballast.bytes(); n != o.ReserveBytes {
			t.Errorf("with space again the ballast has %d bytes, want %d", n, o.ReserveBytes)
		}
		mustClose(t, j)
	})
}

// Without a ballast, as in a directory of 0.1, the error states the space needed.
func TestJournalNamesItsRequirementsToOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, recs := fullAfterACrash(t, 100<<20) // too little to spare space for one
		j, err := Open(o)
		if err == nil {
			mustClose(t, j)
			t.Fatal("opened without space")
		}
		if !errors.Is(err, ErrNoSpace) || !strings.Contains(err.Error(), "has 0 MiB free, and the start needs up to") {
			t.Errorf("got %v", err)
		}
		o.FS.(*smallDisk).size.Add(50 << 20)
		j = mustOpen(t, o)
		checkHolds(t, mustLog(t, j, vol1), record.Pos{}, recs)
		mustClose(t, j)
	})
}

// Bug: the journal failed for good at a quota that statfs does not show.
func TestJournalIsFullWhileItsQuotaIsUsedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &smallDisk{FS: vfs.NewMem(), t: t}
		disk.size.Store(1 << 30)
		o := options(t, disk)
		o.MemTableBytes, o.ReserveBytes = 4<<20, 16<<20
		j := mustOpen(t, o)
		time.Sleep(2 * cleanEvery)
		j.Free()
		synctest.Wait()
		l := mustLog(t, j, vol1)
		disk.quota.Store(disk.used())
		recs := chain(vol1, record.Pos{}, 1000, 3000)
		for i := 0; i < len(recs); i += 100 {
			mustWrite(t, l, Batch{Records: recs[i : i+100], Urgent: true})
		}
		for _, quota := range []int64{disk.quota.Load(), 0} {
			disk.quota.Store(quota)
			for range 3 {
				time.Sleep(2 * cleanEvery)
				j.Free()
			}
			if free := j.Free(); (free == 0) != (quota > 0) {
				t.Errorf("with a quota of %d bytes, %d are free", quota, free)
			}
		}
		checkHolds(t, l, record.Pos{}, recs)
		mustClose(t, j)
	})
}

// Bug: the error asked for megabytes, although the file system lacked inodes.
func TestRefusalOfADiskWithFreeSpaceNamesInodesAndQuotas(t *testing.T) {
	disk := &smallDisk{FS: vfs.NewMem(), t: t}
	disk.size.Store(1 << 30)
	disk.quota.Store(1)
	if _, err := Open(options(t, disk)); !errors.Is(err, ErrNoSpace) || !strings.Contains(err.Error(), "inodes") {
		t.Errorf("got %v", err)
	}
}
