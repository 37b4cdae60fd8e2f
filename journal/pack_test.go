package journal

import (
	"bytes"
	"errors"
	"fmt"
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
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

func packedFiles(t testing.TB, f vfs.FS) []string {
	return slices.DeleteFunc(payloadFiles(t, f), func(name string) bool { return !strings.HasPrefix(name, packPrefix) })
}

// onDisk returns the options of a journal in a real directory, where files can be truncated and have holes.
func onDisk(t *testing.T) Options {
	o := options(t, vfs.Default)
	o.Dir = t.TempDir()
	return o
}

func TestPackedFileLayoutIsStable(t *testing.T) {
	mem := vfs.NewMem()
	j := mustOpen(t, options(t, mem))
	j.packs.limit = 2 * record.HeaderSize
	l := mustLog(t, j, vol1)
	for _, payload := range []string{"one", "two fills the file", "three"} {
		r := record.NewWrite(4096, []byte(payload))
		r.Volume = vol1
		r.Attachment = 300
		r.Seal(epoch, l.Last(), 1_700_000_000_000_000_000)
		mustWrite(t, l, Batch{Records: []*record.Record{r}, Pack: true})
	}
	got := dump(t, j)
	for _, name := range packedFiles(t, mem) {
		b, err := mem.UnsafeGetFileDataBuffer("journal/" + name)
		if err != nil {
			t.Fatal(err)
		}
		got += fmt.Sprintf("%s\n%x\n", name, b)
	}
	compareGolden(t, "testdata/layout-4.txt", got)
}

func TestPackedRecordsFollowOnesInPebble(t *testing.T) {
	o := options(t, vfs.NewMem())
	j := mustOpen(t, o)
	recs := chain(vol1, record.Pos{}, 600, 1000)
	mustWrite(t, mustLog(t, j, vol1), Batch{Records: recs[:50]})
	mustWrite(t, mustLog(t, j, vol1), Batch{Records: recs[50:], Pack: true})
	mustClose(t, j)
	j = mustOpen(t, o)
	l := mustLog(t, j, vol1)
	checkHolds(t, l, record.Pos{}, recs)
	var want, outlines, headers []Outline
	for _, r := range recs[9:590] {
		want = append(want, outlineOf(&r.Header))
	}
	err := errors.Join(
		l.Outlines(10, 590, func(o Outline) error { outlines = append(outlines, o); return nil }),
		l.Headers(10, 590, func(h *record.Header) error { headers = append(headers, outlineOf(h)); return nil }))
	if err != nil || !slices.Equal(outlines, want) || !slices.Equal(headers, want) {
		t.Errorf("%d outlines and %d headers differ from the %d records: %v", len(outlines), len(headers), len(want), err)
	}
	if n, err := l.BytesThrough(300); n != bytesOf(recs[:300]) || err != nil {
		t.Errorf("%d bytes through record 300, want %d: %v", n, bytesOf(recs[:300]), err)
	}
	if got := formatOf(t, j); got != formatName4 {
		t.Errorf("the format is %q", got)
	}

	// Without packed records an older release can open the journal again.
	if err := l.Trim(600); err != nil {
		t.Fatal(err)
	}
	mustClose(t, j)
	j = mustOpen(t, o)
	l = mustLog(t, j, vol1)
	checkHolds(t, l, recs[599].Pos(), nil)
	if got := formatOf(t, j); got != formatName4 || l.state.packed || len(packedFiles(t, o.FS)) > 0 {
		t.Errorf("after the trim the format is %q, with the state %+v and the files %v", got, l.state, packedFiles(t, o.FS))
	}
}

func TestStartAfterAPowerCutReadsNoPackedFile(t *testing.T) {
	mem := vfs.NewCrashableMem()
	recs := chain(vol1, record.Pos{}, 300, 4096)
	mustWrite(t, mustLog(t, mustOpen(t, options(t, mem)), vol1), Batch{Records: recs, Pack: true})
	var reads atomic.Int64
	fs := errorfs.Wrap(mem.CrashClone(vfs.CrashCloneCfg{}), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && strings.Contains(op.Path, packPrefix) {
			reads.Add(1)
		}
		return nil
	}))
	l := mustLog(t, mustOpen(t, options(t, fs)), vol1)
	if n := reads.Load(); n > 0 {
		t.Errorf("the start has read packed files %d times", n)
	}
	if checkHolds(t, l, record.Pos{}, recs); reads.Load() == 0 {
		t.Error("the test counts no reads")
	}
}

func TestPackedRecordsOutliveACrashThatUndoesTheirTrim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewCrashableMem()
		j := mustOpen(t, options(t, mem))
		l := mustLog(t, j, vol1)
		recs := chain(vol1, record.Pos{}, 100, 4096)
		mustWrite(t, l, Batch{Records: recs, Pack: true})
		if err := l.Trim(90); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if files := packedFiles(t, mem); len(files) != 1 {
			t.Errorf("the trim has left %v", files)
		}
		l = mustLog(t, mustOpen(t, options(t, mem.CrashClone(vfs.CrashCloneCfg{}))), vol1)
		checkHolds(t, l, l.Begin(), recs[l.Begin().Seq:])
	})
}

func TestPackedSpaceReturnsToTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := onDisk(t)
		o.MemTableBytes = 1 << 20
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		recs := chain(vol1, record.Pos{}, 700, 4096)
		mustWrite(t, l, Batch{Records: recs, Pack: true})
		wantSpace := func(after string, records int64) {
			t.Helper()
			synctest.Wait()
			names, _ := filepath.Glob(filepath.Join(o.Dir, packPrefix+"*"))
			taken := int64(0)
			for _, name := range names {
				var info syscall.Stat_t
				if err := syscall.Stat(name, &info); err != nil {
					t.Fatal(err)
				}
				taken += info.Blocks * 512
			}
			slack := records/50 + int64(len(names))*(16<<10)
			if counted := j.packs.bytes(); taken > records+slack || counted < records || counted > records+slack {
				t.Errorf("after %s, %d bytes of records take %d, and count as %d", after, records, taken, counted)
			}
		}
		wantSpace("the write", l.Bytes())
		if err := l.Trim(400); err != nil {
			t.Fatal(err)
		}
		wantSpace("a trim", l.Bytes())
		mustWrite(t, l, Batch{Cut: &Cut{After: recs[549].Pos()}})
		wantSpace("a cut", l.Bytes())
		checkHolds(t, l, recs[399].Pos(), recs[400:550])
		mustClose(t, j)

		j = mustOpen(t, o)
		l = mustLog(t, j, vol1)
		time.Sleep(shrinkEvery)
		wantSpace("a restart", l.Bytes())
		checkHolds(t, l, recs[399].Pos(), recs[400:550])
		if err := j.DropVolume(vol1); err != nil {
			t.Fatal(err)
		}
		wantSpace("the drop", 0)
		mustClose(t, j)
	})
}

func TestDamagedPackedFileYieldsNoWrongRecord(t *testing.T) {
	flip := func(at func(f *packFile) int64) func(string, *packFile) error {
		return func(path string, f *packFile) error {
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			b[at(f)] ^= 1
			return os.WriteFile(path, b, 0o600)
		}
	}
	for _, tc := range []struct {
		name    string
		spoil   func(path string, f *packFile) error
		lost    int          // records
		atStart []record.Seq // in Log.Damage
	}{
		{"a payload", flip(func(*packFile) int64 { return 200 }), 1, nil},
		{"an index page", flip(func(f *packFile) int64 { return int64(f.pages[0].at) + 20 }), groupRecords, nil},
		{"truncated", func(path string, f *packFile) error { return os.Truncate(path, f.size()-1) }, 1, []record.Seq{groupRecords + 1, 200}},
		{"removed", func(path string, _ *packFile) error { return os.Remove(path) }, 200, []record.Seq{1, 200}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			o := onDisk(t)
			j := mustOpen(t, o)
			l := mustLog(t, j, vol1)
			recs := chain(vol1, record.Pos{}, 210, 300)
			mustWrite(t, l, Batch{Records: recs[:200], Pack: true})
			mustClose(t, j)
			if err := tc.spoil(j.packs.path(l.packs[0].number), l.packs[0]); err != nil {
				t.Fatal(err)
			}
			l = mustLog(t, mustOpen(t, o), vol1)
			isAt := func(damage *CorruptError, seq record.Seq) bool { return damage.Seq == seq }
			if l.Last() != recs[199].Pos() || !slices.EqualFunc(l.Damage(), tc.atStart, isAt) {
				t.Errorf("the log ends at %s, with the damage %v", l.Last(), l.Damage())
			}
			mustWrite(t, l, Batch{Records: recs[200:]})
			lost := 0
			for _, want := range recs {
				got, err := l.Get(want.Seq)
				if damage, ok := errors.AsType[*CorruptError](err); ok && damage.Seq == want.Seq {
					lost++
				} else if err != nil || !bytes.Equal(got.Raw, want.Raw) {
					t.Fatalf("record %d differs: %v", want.Seq, err)
				}
			}
			if rep, err := l.Verify(t.Context(), nil); lost != tc.lost || rep.Damaged != int64(lost) || err != nil {
				t.Errorf("%d records are lost, want %d; Verify finds %d: %v", lost, tc.lost, rep.Damaged, err)
			}
			if err := l.Trim(205); err != nil || l.First() != 206 {
				t.Errorf("after a trim the log begins at %d: %v", l.First(), err)
			}
		})
	}
}

func TestFullDiskRefusesAPackedBatchWithoutATrace(t *testing.T) {
	mem := vfs.NewMem()
	var writesLeft atomic.Int64
	writesLeft.Store(1 << 30)
	o := options(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWriteAt && strings.Contains(op.Path, packPrefix) && writesLeft.Add(-1) < 0 {
			return syscall.ENOSPC
		}
		return nil
	})))
	l := mustLog(t, mustOpen(t, o), vol1)
	recs := chain(vol1, record.Pos{}, 200, 4096)
	mustWrite(t, l, Batch{Records: recs[:10], Pack: true})
	writesLeft.Store(3) // it fills the first file, and fails in a later one
	if _, err := l.Write(Batch{Records: recs[10:]}); !errors.Is(err, ErrNoSpace) || len(packedFiles(t, mem)) != 1 {
		t.Fatalf("got %v, and the files %v", err, packedFiles(t, mem))
	}
	checkHolds(t, l, record.Pos{}, recs[:10])
	writesLeft.Store(1 << 30)
	mustWrite(t, l, Batch{Records: recs[10:]})
	checkHolds(t, l, record.Pos{}, recs)
}

func TestFailedSyncOfAPackedFileFailsTheJournal(t *testing.T) {
	j := mustOpen(t, options(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSyncData && strings.Contains(op.Path, packPrefix) {
			return syscall.ENOSPC
		}
		return nil
	}))))
	_, err := mustLog(t, j, vol1).Write(Batch{Records: chain(vol1, record.Pos{}, 1, 100), Pack: true})
	if !errors.Is(err, ErrFailed) || j.Err() == nil {
		t.Errorf("got %v, want ErrFailed", err)
	}
}

// Each flush adds a table for each volume, which would make 1,000 files here, whether the records stay or not.
func TestFilesDoNotGrowWithVolumesTimesFlushes(t *testing.T) {
	const volumes, flushes = 30, 2*mergeLeast + 1
	for _, kind := range []string{"packed", "trimmed", "trimmed before a restart", "kept"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := options(t, vfs.NewMem())
				o.MemTableBytes = 1 << 20
				j := mustOpen(t, o)
				written := map[*Log][]*record.Record{}
				for range flushes {
					for v := range byte(volumes) {
						l := mustLog(t, j, record.VolumeID{1, v})
						recs := chain(l.v, l.Last(), 1, 100)
						mustWrite(t, l, Batch{Records: recs, Pack: kind == "packed"})
						written[l] = append(written[l], recs...)
					}
					if err := dbOf(j).Flush(); err != nil {
						t.Fatal(err)
					}
				}
				first := 0
				if strings.HasPrefix(kind, "trimmed") {
					first = flushes - 1
				}
				for l := range written {
					if err := l.Trim(record.Seq(first)); err != nil {
						t.Fatal(err)
					}
				}
				if kind == "trimmed before a restart" {
					written = hideAndReopen(t, &j, written)
				}
				synctest.Sleep(2 * thinEvery)
				if names, err := o.FS.List(o.Dir); len(names) > 2*volumes || err != nil {
					t.Errorf("%d volumes have %d files: %v", volumes, len(names), err)
				}
				for l, recs := range written {
					checkHolds(t, l, l.Begin(), recs[first:])
				}
				mustClose(t, j)
			})
		})
	}
}

// hideAndReopen covers the trimmed records with deletions, so that no iterator finds them, and reopens the journal.
func hideAndReopen(t *testing.T, j **Journal, written map[*Log][]*record.Record) map[*Log][]*record.Record {
	for l := range written {
		if err := dbOf(*j).DeleteRange(recordKey(l.v, 1, 0), recordKey(l.v, 1, l.First()), nil); err != nil {
			t.Fatal(err)
		}
	}
	o := (*j).o
	o.FS = vfs.Root(o.FS)
	mustClose(t, *j)
	*j = mustOpen(t, o)
	reopened := map[*Log][]*record.Record{}
	for l, recs := range written {
		reopened[mustLog(t, *j, l.v)] = recs
	}
	return reopened
}

// The janitor may work through its list for a minute, and a volume can be dropped and added again in that time.
func TestJanitorSparesTheNewLogOfADroppedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := mustOpen(t, options(t, vfs.NewMem()))
		old := mustLog(t, j, vol1)
		if err := j.DropVolume(vol1); err != nil {
			t.Fatal(err)
		}
		l := mustLog(t, j, vol1)
		recs := chain(vol1, record.Pos{}, 5, 100)
		mustWrite(t, l, Batch{Records: recs})
		j.janitor.add(old, span{recordKey(vol1, 1, 1), recordKey(vol1, 1, 4)})
		synctest.Wait()
		checkHolds(t, l, record.Pos{}, recs)
		mustClose(t, j)
	})
}

func TestRestAfterFreeingTablesEndsWithTheLoad(t *testing.T) {
	began := time.Now()
	ended := began.Add(10 * time.Second)
	for _, tc := range []struct {
		name    string
		failed  bool
		after   time.Duration
		flushes uint64
		want    bool
	}{
		{"flushes go on", false, 5 * time.Second, 8, true},
		{"flushes have stopped", false, 5 * time.Second, 7, false},
		{"it is over", false, 21 * time.Second, 8, false},
		{"after a failure", true, 30 * time.Second, 7, true},
	} {
		rest := pauseAfter(began, ended, 7, tc.failed)
		if got := rest.lasts(ended.Add(tc.after), tc.flushes); got != tc.want {
			t.Errorf("%s: the rest lasts: %v, want %v", tc.name, got, tc.want)
		}
	}
}
