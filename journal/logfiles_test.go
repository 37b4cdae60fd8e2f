package journal

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// diskBytes returns the space that the files below dir have allocated.
func diskBytes(t *testing.T, dir string) (sum int64) {
	t.Helper()
	err := filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil // removed meanwhile
		}
		if i, err := e.Info(); err == nil {
			sum += i.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// Bug: each log was allocated for a whole memtable, 70 MiB, and old ones were kept: 24 MiB of
// records, all trimmed, took 350 MiB of a small disk, and clients' writes were refused.
func TestLogFilesHaveLittleOverhead(t *testing.T) {
	const total = 24 << 20
	o := options(t, nil)
	o.Dir, o.MemTableBytes, o.LargeBytes = t.TempDir(), 64<<20, -1
	j := mustOpen(t, o)
	l := mustLog(t, j, vol1)
	for _, r := range chain(vol1, record.Pos{}, total/(256<<10), 256<<10) {
		mustWrite(t, l, Batch{Records: []*record.Record{r}})
		if err := l.Trim(r.Seq); err != nil {
			t.Fatal(err)
		}
	}
	if got := diskBytes(t, o.Dir); got > 2*total {
		t.Errorf("%d MiB are allocated for %d MiB of trimmed records", got>>20, total>>20)
	}
}

func TestOldLogsAreReusedWhileThereIsSpace(t *testing.T) {
	mem, tight := vfs.NewMem(), false
	l := newLogFiles(mem, "", func() bool { return tight })
	write := func(name string, n int) {
		t.Helper()
		f, err := l.Create(name, vfs.WriteCategoryUnspecified)
		if err == nil {
			_, err = f.Write(make([]byte, n))
		}
		if err = errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	want := func(logged int64, names ...string) {
		t.Helper()
		got, err := mem.List("")
		if slices.Sort(got); err != nil || !slices.Equal(got, names) || l.logged.Load() != logged {
			t.Errorf("%v, %v, with %d bytes in logs, want %v with %d", got, err, l.logged.Load(), names, logged)
		}
	}
	remove := func(name string) {
		t.Helper()
		if err := l.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
	write("1.log", 100)
	write("2.log", 200)
	remove("1.log")
	want(200, "2.log", "old.1.log")
	write("3.log", 10)
	want(210, "2.log", "3.log")
	remove("2.log")
	l.drop()
	want(10, "3.log")
	tight = true
	remove("3.log")
	want(0)
}

// A log that is synced often has zeroes beyond its end. A crash leaves them there.
func TestTrailingZeroesEndTheLogAfterACrash(t *testing.T) {
	o := options(t, nil)
	o.Dir = t.TempDir()
	j := mustOpen(t, o)
	l := mustLog(t, j, vol1)
	recs := chain(vol1, record.Pos{}, 50, 3000)
	for _, r := range recs {
		mustWrite(t, l, Batch{Records: []*record.Record{r}})
	}
	crashed := o
	crashed.Dir = t.TempDir()
	if err := os.CopyFS(crashed.Dir, os.DirFS(o.Dir)); err != nil {
		t.Fatal(err)
	}
	logs, err := filepath.Glob(filepath.Join(crashed.Dir, "*.log"))
	if err != nil || len(logs) != 1 {
		t.Fatalf("logs %v, %v, want one", logs, err)
	}
	b, err := os.ReadFile(logs[0])
	if end := len(b) - logAhead/2; err != nil || end < 0 || len(bytes.Trim(b[end:], "\x00")) > 0 {
		t.Errorf("log of %d bytes, %v: want zeroes beyond its end", len(b), err)
	}
	checkHolds(t, mustLog(t, mustOpen(t, crashed), vol1), record.Pos{}, recs)
}

// Bug: data written while space was short counted as not written, and was overwritten with zeroes.
func TestZeroesNeverOverwriteData(t *testing.T) {
	tight := false
	l := newLogFiles(vfs.Default, t.TempDir(), func() bool { return tight })
	name := filepath.Join(l.dir, "1.log")
	f, err := l.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	var want []byte
	for i := range 3 * logAhead >> 12 {
		tight = i*4>>10 == 1
		b := bytes.Repeat([]byte{byte(1 + i%255)}, 4<<10)
		want = append(want, b...)
		if _, err = f.Write(b); err == nil {
			err = f.SyncData()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(name); err != nil || !bytes.HasPrefix(got, want) {
		t.Errorf("%d bytes, %v: want the %d that were written at the beginning", len(got), err, len(want))
	}
}

// With many small syncs, zero-filling avoids commits of the file system's journal. With a few large ones it would only
// write everything twice.
func TestLogIsPrefilledOnlyIfSyncedOften(t *testing.T) {
	for _, c := range []struct {
		syncEvery int // KiB
		filled    bool
	}{{4, true}, {16, true}, {32, false}, {64, false}, {512, false}} {
		l := newLogFiles(vfs.Default, t.TempDir(), func() bool { return false })
		f, err := l.Create(filepath.Join(l.dir, "1.log"), vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		for at := 4; at <= 4<<10; at += 4 {
			if _, err = f.Write(make([]byte, 4<<10)); err == nil && at%c.syncEvery == 0 {
				err = f.SyncData()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		i, err := f.Stat()
		if err = errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
		if filled := i.Size() > 4<<20; filled != c.filled {
			t.Errorf("synced every %d KiB, a log of 4 MiB has %d KiB; filled ahead: %v, want %v", c.syncEvery, i.Size()>>10, filled, c.filled)
		}
	}
}
