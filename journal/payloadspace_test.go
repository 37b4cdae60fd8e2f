package journal

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	fileBytes = 4 << 20
	oneRecord = largeBytes + payloadBlock // in a payload file, with its header
)

// diskOptions select a real directory, since files in memory cannot be truncated.
func diskOptions(t *testing.T) Options {
	o := options(t, nil)
	o.Dir, o.MemTableBytes = t.TempDir(), fileBytes
	return o
}

// payloadsOnDisk returns the paths of the payload files and their total size.
func payloadsOnDisk(t *testing.T, dir string) (paths []string, size int64) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, payloadPrefix+"*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		i, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		size += i.Size()
	}
	return paths, size
}

func writeLarge(t *testing.T, l *Log, count int) []*record.Record {
	t.Helper()
	recs := chain(l.v, l.Last(), count, largeBytes)
	mustWrite(t, l, Batch{Records: recs})
	return recs
}

func mustTrim(t *testing.T, l *Log, upto record.Seq) {
	t.Helper()
	if err := l.Trim(upto); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
}

// pass lets time pass and the janitor finish.
func pass(d time.Duration) {
	synctest.Sleep(d)
}

func TestOneLargeWriteTakesOnlyItsOwnSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := diskOptions(t)
		j := mustOpen(t, o)
		busy := mustLog(t, j, vol1)
		writeLarge(t, busy, 70)
		mustTrim(t, busy, 70) // which leaves spares
		_, before := payloadsOnDisk(t, o.Dir)
		for i := range byte(3) {
			writeLarge(t, mustLog(t, j, record.VolumeID{9, i}), 1)
		}
		if _, after := payloadsOnDisk(t, o.Dir); after-before != 3*oneRecord || j.payloads.bytes() != after {
			t.Errorf("three writes added %d bytes, want %d; the journal counts %d of %d", after-before, 3*oneRecord, j.payloads.bytes(), after)
		}
		mustClose(t, j)
	})
}

func TestIdleLogsFreeTheirPayloadSpace(t *testing.T) {
	for _, count := range []int{1, 5, 70} { // less than Trim deletes at once; part of a file; several files
		synctest.Test(t, func(t *testing.T) {
			o := diskOptions(t)
			j := mustOpen(t, o)
			l := mustLog(t, j, vol1)
			recs := writeLarge(t, l, count)
			pass(2 * shrinkEvery)
			if _, size := payloadsOnDisk(t, o.Dir); size != int64(count)*oneRecord {
				t.Errorf("%d kept records take %d bytes, want %d", count, size, count*oneRecord)
			}
			recs = append(recs, writeLarge(t, l, 1)...)
			checkHolds(t, l, record.Pos{}, recs)
			mustTrim(t, l, l.Last().Seq)
			pass(2 * shrinkEvery)
			j.payloads.mu.Lock()
			spares := len(j.payloads.spare)
			j.payloads.mu.Unlock()
			if paths, _ := payloadsOnDisk(t, o.Dir); len(paths) != spares {
				t.Errorf("%d trimmed records left %v, of which only %d are spares", count+1, paths, spares)
			}
			pass(spareLife)
			if paths, _ := payloadsOnDisk(t, o.Dir); len(paths) != 0 {
				t.Errorf("%d trimmed records left %v", count+1, paths)
			}
			begin, more := l.Last(), writeLarge(t, l, 1)
			mustClose(t, j)
			j = mustOpen(t, o)
			checkHolds(t, mustLog(t, j, vol1), begin, more)
			mustClose(t, j)
		})
	}
}

func TestSlowWriterNeitherHoardsSpaceNorMultipliesFiles(t *testing.T) {
	for _, trims := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			o := diskOptions(t)
			j := mustOpen(t, o)
			l := mustLog(t, j, vol1)
			for range 12 {
				writeLarge(t, l, 1)
				if trims {
					mustTrim(t, l, l.Last().Seq-1)
				}
				pass(shrinkEvery)
			}
			if paths, size := payloadsOnDisk(t, o.Dir); size > 2*l.Bytes()+3*oneRecord || len(paths) > 2 {
				t.Errorf("%d bytes of records take %d bytes in %d files", l.Bytes(), size, len(paths))
			}
			mustClose(t, j)
		})
	}
}

func TestBusyLogKeepsReusingItsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := mustOpen(t, largeOptions(t, vfs.NewMem()))
		l := mustLog(t, j, vol1)
		created := uint32(0)
		for i := range 40 {
			if i == 20 {
				created = j.payloads.last
			}
			mustWrite(t, l, Batch{Records: chain(vol1, l.Last(), 2, 20_000)})
			mustWrite(t, l, Batch{Records: chain(vol1, l.Last(), 8, trimBytes/8)}) // through pebble, so that Trim deletes at once
			mustTrim(t, l, l.Last().Seq)
			pass(shrinkEvery / 2)
		}
		if created == 0 || j.payloads.last != created {
			t.Errorf("%d files were created for the first half of the load, and %d for the second", created, j.payloads.last-created)
		}
		mustClose(t, j)
	})
}

// Release 0.2.0 allocated each file in full.
func TestOpenFreesTheUnusedEndsOfPayloadFiles(t *testing.T) {
	o := diskOptions(t)
	j := mustOpen(t, o)
	recs := writeLarge(t, mustLog(t, j, vol1), 2)
	mustClose(t, j)
	paths, _ := payloadsOnDisk(t, o.Dir)
	if err := os.Truncate(paths[0], fileBytes); err != nil {
		t.Fatal(err)
	}
	j = mustOpen(t, o)
	if _, size := payloadsOnDisk(t, o.Dir); size != 2*oneRecord {
		t.Errorf("two records take %d bytes, want %d", size, 2*oneRecord)
	}
	checkHolds(t, mustLog(t, j, vol1), record.Pos{}, recs)
}

// noGrowth is a file system on which payload files cannot be opened while full is set.
type noGrowth struct {
	vfs.FS
	full atomic.Bool
}

func (f *noGrowth) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	if f.full.Load() && strings.Contains(name, payloadPrefix) {
		return nil, syscall.ENOSPC
	}
	return f.FS.OpenReadWrite(name, c, o...)
}

func TestRecordGoesThroughPebbleIfItsFileCannotGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewCrashableMem()
		disk := &noGrowth{FS: mem}
		o := largeOptions(t, disk)
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		recs := chain(vol1, record.Pos{}, 3, 5000)
		for i, wantFile := range []bool{true, false, true} {
			disk.full.Store(!wantFile)
			mustWrite(t, l, Batch{Records: recs[i : i+1]})
			if at := l.spot(l.state.segmentOf(recs[i].Seq), recs[i].Pos()); (at.file != 0) != wantFile {
				t.Errorf("record %d is in file %d", i+1, at.file)
			}
			pass(payloadRetry)
		}
		o.FS = mem.CrashClone(vfs.CrashCloneCfg{})
		after := mustOpen(t, o)
		checkHolds(t, mustLog(t, after, vol1), record.Pos{}, recs)
		mustClose(t, after)
		mustClose(t, j)
	})
}

// The janitor may have listed a log just before its volume was dropped.
func TestJanitorDoesNotReviveADroppedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := mustOpen(t, diskOptions(t))
		l := mustLog(t, j, vol1)
		writeLarge(t, l, 1)
		mustTrim(t, l, 1)
		dropped := j.DropVolume(vol1)
		l.shrinkFiles(true)
		if left, err := j.Volumes(); len(left) != 0 || errors.Join(dropped, err) != nil {
			t.Errorf("volumes after the drop: %v, %v", left, errors.Join(dropped, err))
		}
		mustClose(t, j)
	})
}

// Each burst of writes used to create its files anew.
func TestBurstsReuseTheFilesOfEarlierBursts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := diskOptions(t)
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		burst := func() (fullFiles []string) {
			writeLarge(t, l, 50)
			mustTrim(t, l, l.Last().Seq)
			pass(30 * time.Second)
			fullFiles, size := payloadsOnDisk(t, o.Dir)
			if len(fullFiles) != 2 || size != 2*fileBytes {
				t.Fatalf("a burst left %d bytes in %v, want two spare files", size, fullFiles)
			}
			return fullFiles
		}
		first := burst()
		for range 3 {
			if got := burst(); !slices.Equal(got, first) {
				t.Errorf("a later burst left %v, want %v", got, first)
			}
		}
		j.FreeUnused()
		synctest.Wait()
		if paths, _ := payloadsOnDisk(t, o.Dir); len(paths) != 0 {
			t.Errorf("FreeUnused left %v", paths)
		}
		mustClose(t, j)
	})
}
