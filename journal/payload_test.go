package journal

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// largeOptions make payload files of 64 KiB, for records from 1,000 bytes on.
func largeOptions(t testing.TB, fs vfs.FS) Options {
	o := options(t, fs)
	o.MemTableBytes, o.LargeBytes = 64<<10, 1000
	return o
}

func payloadFiles(t testing.TB, f vfs.FS) (out []string) {
	t.Helper()
	names, err := f.List("journal")
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		if strings.HasPrefix(n, payloadPrefix) {
			out = append(out, n)
		}
	}
	slices.Sort(out)
	return out
}

func formatOf(t testing.TB, j *Journal) string {
	t.Helper()
	b, closer, err := dbOf(j).Get([]byte{keyFormat})
	if err != nil {
		t.Fatal(err)
	}
	defer closer.Close()
	return string(b)
}

// spoilPayload flips a bit of a large record's payload on disk.
func spoilPayload(t testing.TB, f vfs.FS, l *Log, seq record.Seq) {
	t.Helper()
	v, closer, err := dbOf(l.j).Get(recordKey(l.v, l.state.segmentOf(seq), seq))
	if err != nil {
		t.Fatal(err)
	}
	defer closer.Close()
	at, _, large := spotOf(v)
	if !large {
		t.Fatalf("record %d is not in a payload file", seq)
	}
	file, err := f.OpenReadWrite(l.j.payloads.path(at.file), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	var b [1]byte
	off := int64(at.block)*payloadBlock + record.HeaderSize + 500
	_, err = file.ReadAt(b[:], off)
	b[0] ^= 4
	if err == nil {
		_, err = file.WriteAt(b[:], off)
	}
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestFormatStaysAtVersion1WithoutPayloadFiles(t *testing.T) {
	mem := vfs.NewMem()
	o := largeOptions(t, mem)
	j := mustOpen(t, o)
	l := mustLog(t, j, vol1)
	small := chain(vol1, record.Pos{}, 3, 900)
	mustWrite(t, l, Batch{Records: small})
	if got := formatOf(t, j); got != formatName || len(payloadFiles(t, mem)) != 0 {
		t.Errorf("with small records: %q, files %v", got, payloadFiles(t, mem))
	}
	large := chain(vol1, l.Last(), 30, 5000)
	mustWrite(t, l, Batch{Records: large})
	if got := formatOf(t, j); got != formatName2 || len(payloadFiles(t, mem)) != 4 {
		t.Errorf("with 30 records of 8 KiB in files of 64: %q, files %v", got, payloadFiles(t, mem))
	}
	mustClose(t, j)

	j = mustOpen(t, o)
	l = mustLog(t, j, vol1)
	checkHolds(t, l, record.Pos{}, append(small, large...))
	if got := formatOf(t, j); got != formatName2 {
		t.Errorf("opened again: %q", got)
	}
	if err := l.Trim(l.Last().Seq); err != nil {
		t.Fatal(err)
	}
	mustClose(t, j)

	j = mustOpen(t, o)
	if got := formatOf(t, j); got != formatName2 || len(payloadFiles(t, mem)) != 0 {
		t.Errorf("with nothing kept: %q, files %v", got, payloadFiles(t, mem))
	}
	if err := dbOf(j).Set([]byte{keyFormat}, []byte("blockrepl journal 5"), pebble.Sync); err != nil {
		t.Fatal(err)
	}
	mustClose(t, j)
	if _, err := Open(o); !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), `the journal says "blockrepl journal 5", this program knows up to "blockrepl journal 4"`) {
		t.Errorf("a later version: %v", err)
	}
}

// A healthy volume writes the same few files again and again.
func TestPayloadFilesAreReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewMem()
		o := largeOptions(t, mem)
		o.MemTableBytes = trimBytes
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		const most = 4 + payloadSpares // kept, trimmed but not yet durably, and being written
		for range 50 {
			recs := chain(vol1, l.Last(), 8, 100_000)
			mustWrite(t, l, Batch{Records: recs})
			if err := l.Trim(recs[0].Seq); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if n := len(payloadFiles(t, mem)); n > most {
				t.Fatalf("%d payload files for %d records kept", n, l.Last().Seq-l.Begin().Seq)
			}
		}
		if highest := j.payloads.last; highest > most {
			t.Errorf("%d payload files were made", highest)
		}
		mustClose(t, j)
	})
}

func TestLargeRecordOutlivesAPowerCutOnceItIsDurable(t *testing.T) {
	mem := vfs.NewCrashableMem()
	o := largeOptions(t, mem)
	l := mustLog(t, mustOpen(t, o), vol1)
	recs := chain(vol1, record.Pos{}, 20, 5000) // in three files
	p, err := l.Write(Batch{Records: recs[:19]})
	if err != nil {
		t.Fatal(err)
	}
	mustWrite(t, l, Batch{Records: recs[19:]}) // with all before it
	o.FS = mem.CrashClone(vfs.CrashCloneCfg{})
	checkHolds(t, mustLog(t, mustOpen(t, o), vol1), record.Pos{}, recs)
	if err := p.Wait(); err != nil {
		t.Fatal(err)
	}
}

// Bug: a file that could not be opened after a crash counted as torn, and the log ended before its durable records.
func TestLargeRecordOutlivesALackOfDescriptorsAfterACrash(t *testing.T) {
	mem := vfs.NewCrashableMem()
	o := largeOptions(t, mem)
	recs := chain(vol1, record.Pos{}, 20, 5000)
	mustWrite(t, mustLog(t, mustOpen(t, o), vol1), Batch{Records: recs})
	o.Logger = nil
	for failing := range int64(8) {
		crashed := mem.CrashClone(vfs.CrashCloneCfg{})
		var opened atomic.Int64
		o.FS = errorfs.Wrap(crashed, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpOpen && strings.Contains(op.Path, "payload.") && opened.Add(1) == failing+1 {
				return syscall.EMFILE
			}
			return nil
		}))
		if j, err := Open(o); err == nil { // a start may fail, but must lose nothing
			if l, err := j.Log(vol1); err == nil && l.Last().Seq != 20 {
				t.Errorf("if opening %d fails, the log ends at %d", failing+1, l.Last().Seq)
			}
			mustClose(t, j)
		}
		o.FS = crashed
		checkHolds(t, mustLog(t, mustOpen(t, o), vol1), record.Pos{}, recs)
	}
}

// The trim that frees a file may be in memory only. If new payloads overwrote the old ones, a crash would bring the old
// records back damaged.
func TestPayloadsOutliveACrashThatUndoesTheirTrim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewCrashableMem()
		o := largeOptions(t, mem)
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		recs := chain(vol1, record.Pos{}, 250, 5000) // more than trimBytes
		for _, r := range recs {
			mustWrite(t, l, Batch{Records: []*record.Record{r}})
		}
		if err := l.Trim(240); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if len(j.payloads.spare) == 0 {
			t.Fatal("no file is to be written again")
		}
		f := j.payloads.begin(fileEntry{volume: vol1, segment: 1, first: 251}, 8<<10, true)
		if _, err := f.write(chain(vol1, l.Last(), 1, 5000)[0], false); err != nil {
			t.Fatal(err)
		}
		o.FS = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
		after := mustOpen(t, o)
		left := mustLog(t, after, vol1)
		checkHolds(t, left, left.Begin(), recs[left.Begin().Seq:])
		mustClose(t, after)
		mustClose(t, j)
	})
}

// A process is killed before it has synced a payload; the next one finds it intact in the page cache, and appends to
// it. Then the power fails.
func TestPayloadOfAKilledProcessIsSyncedBeforeOthersFollow(t *testing.T) {
	mem := vfs.NewCrashableMem()
	o := largeOptions(t, mem)
	j, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	recs := chain(vol1, record.Pos{}, 4, 5000)
	l := mustLog(t, j, vol1)
	mustWrite(t, l, Batch{Records: recs[:1]})
	p, err := l.Write(Batch{Records: recs[1:3]})
	if err == nil {
		err = p.b.SyncWait() // of pebble's log only
	}
	if err != nil {
		t.Fatal(err)
	}
	j.fs.(*failStop).fail(errors.New("killed"))
	if err := j.Close(); !errors.Is(err, ErrFailed) {
		t.Fatal(err)
	}

	j = mustOpen(t, o)
	l = mustLog(t, j, vol1)
	checkHolds(t, l, record.Pos{}, recs[:3])
	mustWrite(t, l, Batch{Records: recs[3:]})
	o.FS = mem.CrashClone(vfs.CrashCloneCfg{})
	after := mustOpen(t, o)
	checkHolds(t, mustLog(t, after, vol1), record.Pos{}, recs)
	mustClose(t, after)
	mustClose(t, j)
}

func TestDamagedPayloadIsRefusedAndReplaced(t *testing.T) {
	for _, bad := range []record.Seq{1, 5, 10} { // the last one, too: its header marks the end
		mem := vfs.NewMem()
		o := largeOptions(t, mem)
		o.Logger = nil
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		recs := chain(vol1, record.Pos{}, 10, 5000)
		mustWrite(t, l, Batch{Records: recs})
		spoilPayload(t, mem, l, bad)
		mustClose(t, j)

		j = mustOpen(t, o)
		l = mustLog(t, j, vol1)
		if d := l.Damage(); l.Last() != recs[9].Pos() || len(d) != 1 || d[0].Seq != bad || !errors.Is(d[0], record.ErrCorrupt) {
			t.Errorf("record %d damaged: the log ends at %s with damage %v", bad, l.Last(), d)
		}
		if rep, err := l.Verify(t.Context(), nil); err != nil || rep.Damaged != 1 || rep.Records != 9 {
			t.Errorf("record %d damaged: Verify: %+v, %v", bad, rep, err)
		}
		if _, err := l.Get(bad); !errors.Is(err, record.ErrCorrupt) {
			t.Errorf("Get(%d): %v", bad, err)
		}
		if err := l.Replace(recs[bad-1]); err != nil {
			t.Errorf("Replace: %v", err)
		}
		checkHolds(t, l, record.Pos{}, recs)
		mustClose(t, j)
	}
}

func TestMissingPayloadFileMarksItsRecordsDamaged(t *testing.T) {
	mem := vfs.NewMem()
	o := largeOptions(t, mem)
	o.Logger = nil
	j := mustOpen(t, o)
	recs := chain(vol1, record.Pos{}, 20, 5000)
	mustWrite(t, mustLog(t, j, vol1), Batch{Records: recs})
	mustClose(t, j)
	if err := mem.Remove("journal/payload.000001"); err != nil {
		t.Fatal(err)
	}
	j = mustOpen(t, o)
	l := mustLog(t, j, vol1)
	if _, err := l.Get(3); !errors.Is(err, record.ErrCorrupt) || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("record 3: %v", err)
	}
	if rep, err := l.Verify(t.Context(), nil); err != nil || rep.Damaged != 8 || rep.Records != 12 {
		t.Errorf("Verify: %+v, %v", rep, err)
	}
}

// A quarantine keeps its payload files; dropping it frees them.
func TestQuarantineKeepsPayloadFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewMem()
		o := largeOptions(t, mem)
		j := mustOpen(t, o)
		l, other := mustLog(t, j, vol1), mustLog(t, j, vol2)
		recs := chain(vol1, record.Pos{}, 60, 5000)
		mustWrite(t, l, Batch{Records: recs})
		mustWrite(t, other, Batch{Records: chain(vol2, record.Pos{}, 60, 5000)})
		more := chainOf(vol1, recs[19].Pos(), 5, 5000, 2)
		mustWrite(t, l, Batch{Cut: &Cut{After: recs[19].Pos(), Quarantine: "q"}, Records: more})
		if err := l.Trim(25); err != nil {
			t.Fatal(err)
		}
		mustWrite(t, l, Batch{})
		mustClose(t, j)
		j = mustOpen(t, o)
		l = mustLog(t, j, vol1)
		checkQuarantine(t, l, "q", recs[20:])
		before := len(payloadFiles(t, mem))
		if err := l.DropQuarantine("q"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if err := j.DropVolume(vol2); err != nil {
			t.Fatal(err)
		}
		j.payloads.drop()
		if left := payloadFiles(t, mem); before != 17 || len(left) != 0 {
			t.Errorf("%d payload files, then %v are left, want 17 and none", before, left)
		}
		mustClose(t, j)
	})
}

// A damaged entry hides the owner of a file, so no file may then be treated as free.
func TestPayloadFilesWithDamagedEntriesAreKept(t *testing.T) {
	mem := vfs.NewMem()
	o := largeOptions(t, mem)
	o.Logger = nil
	j := mustOpen(t, o)
	recs := chain(vol1, record.Pos{}, 20, 5000)
	mustWrite(t, mustLog(t, j, vol1), Batch{Records: recs})
	if err := dbOf(j).Set(fileKey(1), make([]byte, fileEntryLen), pebble.Sync); err != nil {
		t.Fatal(err)
	}
	mustClose(t, j)
	j = mustOpen(t, o)
	l := mustLog(t, j, vol1)
	checkHolds(t, l, record.Pos{}, recs)
	mustWrite(t, l, Batch{Records: chain(vol1, l.Last(), 20, 5000)})
	if rep, err := l.Verify(t.Context(), nil); err != nil || rep.Err() != nil || rep.Records != 40 {
		t.Errorf("Verify: %+v, %v", rep, err)
	}
}

func TestPayloadFilesAreDeletedWhenSpaceIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		free.Store(1 << 40)
		o := largeOptions(t, nil)
		o.Dir, o.LargeBytes, o.MemTableBytes, o.ReserveBytes = t.TempDir(), 0, 8<<20, 1<<20
		o.FreeBytes = func() (int64, error) { return free.Load(), nil }
		j := mustOpen(t, o)
		l := mustLog(t, j, vol1)
		size := func() int64 {
			i, err := j.fs.Stat(j.payloads.path(1))
			if err != nil {
				t.Fatal(err)
			}
			return i.Size()
		}
		recs := chain(vol1, record.Pos{}, 3, 256<<10)
		mustWrite(t, l, Batch{Records: recs[:2]})
		if got := size(); got != 3*(256<<10+payloadBlock) {
			t.Errorf("the file has %d bytes, want those of two records, and of one ahead", got)
		}
		free.Store(100 << 20) // below cleanBelow
		time.Sleep(2 * cleanEvery)
		j.Free()
		synctest.Wait()
		if got := size(); got != 2*(256<<10+payloadBlock) {
			t.Errorf("with little space the file has %d bytes, want those of two records", got)
		}
		mustWrite(t, l, Batch{Records: recs[2:]})
		if n := len(l.large.files); n != 1 {
			t.Errorf("%d payload files while space is short, want the old one", n)
		}
		checkHolds(t, l, record.Pos{}, recs)
		mustClose(t, j)
	})
}
