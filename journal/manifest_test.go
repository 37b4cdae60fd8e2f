package journal

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a flipped bit in pebble's manifest was mistaken for a torn tail. The newer tables were silently deleted, with
// their records and meta values.
func TestDamagedManifestIsRefusedAndLosesNoTable(t *testing.T) {
	fs := vfs.NewMem()
	o := options(t, fs)
	j := mustOpen(t, o)
	l := mustLog(t, j, vol1)
	recs := chain(vol1, record.Pos{}, 100, 1000)
	for i := 0; i < len(recs); i += 20 {
		mustWrite(t, l, Batch{Records: recs[i : i+20], Meta: []MetaOp{{"k", []byte{byte(i)}}}})
		if err := dbOf(j).Flush(); err != nil {
			t.Fatal(err)
		}
	}
	mustClose(t, j)
	for _, at := range []int64{2, 5, 6, 100, 300, 500} { // sum, length and kind of the first edit; within others
		flipIn(t, fs, o.Dir, "MANIFEST", at)
		if j, err := Open(o); err == nil {
			mustClose(t, j)
			t.Fatalf("byte %d is damaged, and the journal opens", at)
		} else if !strings.Contains(err.Error(), "MANIFEST") {
			t.Errorf("byte %d is damaged: %v", at, err)
		}
		flipIn(t, fs, o.Dir, "MANIFEST", at)
	}
	j = mustOpen(t, o)
	checkHolds(t, mustLog(t, j, vol1), record.Pos{}, recs)
}

func flipIn(t *testing.T, fs *vfs.MemFS, dir, kind string, at int64) {
	t.Helper()
	names, err := fs.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		if !strings.HasPrefix(n, kind) && !strings.HasSuffix(n, kind) {
			continue
		}
		f, err := fs.OpenReadWrite(fs.PathJoin(dir, n), vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		var b [1]byte
		if _, err := f.ReadAt(b[:], at); errors.Is(err, io.EOF) {
			f.Close() // an old log that was to be removed when the power failed
			continue
		} else if err != nil {
			t.Fatal(err)
		}
		b[0] ^= 4
		if _, err := f.WriteAt(b[:], at); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A flipped bit before durable data in a log keeps the journal from opening. Bug: the error was pebble's,
// without the file or any advice.
func TestDamagedNewestLogIsNamed(t *testing.T) {
	fs := vfs.NewCrashableMem()
	o := options(t, fs)
	mustClose(t, mustOpen(t, o))
	j := mustOpen(t, o)
	recs := chain(vol1, record.Pos{}, 100, 1000)
	for i := range recs {
		mustWrite(t, mustLog(t, j, vol1), Batch{Records: recs[i : i+1]})
	}
	crashed := fs.CrashClone(vfs.CrashCloneCfg{})
	mustClose(t, j)
	flipIn(t, crashed, o.Dir, ".log", 2000)
	o.FS = crashed
	j, err := Open(o)
	if err == nil {
		mustClose(t, j)
		t.Fatal("the journal opens")
	}
	if !strings.Contains(err.Error(), "the newest log in "+o.Dir+" is damaged") {
		t.Error(err)
	}
}
