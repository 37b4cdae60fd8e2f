package journal

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

func checkNoFilesIn(t *testing.T, dir string) {
	t.Helper()
	if names, err := os.ReadDir(dir); err != nil || len(names) > 0 {
		t.Errorf("%s has %v, %v; want nothing", dir, names, err)
	}
}

func TestLogsOutliveTheDeletionOfTheirDirectory(t *testing.T) {
	disk := t.TempDir()
	o := dataDiskOptions(nil, filepath.Join(disk, "store", "journal"))
	j := mustOpen(t, o)
	_, err := useAllFiles(mustLog(t, j, vol1), 12)
	noError(t, errors.Join(err, j.Close()))
	j = mustOpen(t, o)
	mustWrite(t, mustLog(t, j, vol2), Batch{Records: chain(vol2, record.Pos{}, 2, 2000)})
	noError(t, os.RemoveAll(filepath.Dir(o.Dir)))

	target := mustOpen(t, options(t, vfs.NewMem()))
	for _, v := range []record.VolumeID{vol1, vol2} {
		from := mustLog(t, j, v)
		_, err := useAllFiles(from, 20)
		noError(t, err)
		c, err := target.BeginCopy(from)
		noError(t, err)
		to, err := c.Finish()
		noError(t, err)
		checkSameLog(t, to, from)
	}
	if len(j.Missing()) == 0 {
		t.Error("no file is reported missing")
	}
	mustClose(t, j)
	checkNoFilesIn(t, disk)
	checkNothingOpenIn(t, disk)
}

// As after a lazy unmount, the path leads to an empty directory while the journal's own still works.
func TestNothingIsCreatedInADirectoryThatTookThePath(t *testing.T) {
	o := dataDiskOptions(nil, filepath.Join(t.TempDir(), "journal"))
	j := mustOpen(t, o)
	noError(t, errors.Join(os.Rename(o.Dir, o.Dir+".away"), os.Mkdir(o.Dir, 0o700)))
	acked, err := useAllFiles(mustLog(t, j, vol1), 20)
	noError(t, err)
	if len(j.Missing()) == 0 {
		t.Error("no file is reported missing")
	}
	mustClose(t, j)
	o.MustExist = true
	if _, err := Open(o); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Open with MustExist: %v, want ErrNotExist", err)
	}
	checkNoFilesIn(t, o.Dir)
	o.Dir += ".away"
	l := mustLog(t, mustOpen(t, o), vol1)
	if got := contentsOf(t, l); l.Last().Seq != acked {
		t.Errorf("the log has %v, want it to end at %d", got, acked)
	}
}

// Any other program that opens the database takes pebble's lock.
func TestLockExcludesPebblesLock(t *testing.T) {
	o := dataDiskOptions(nil, t.TempDir())
	lock, err := vfs.Default.Lock(filepath.Join(o.Dir, "LOCK"))
	noError(t, err)
	if _, err := Open(o); !errors.Is(err, ErrLocked) {
		t.Errorf("Open: %v, want ErrLocked", err)
	}
	noError(t, lock.Close())
	mustOpen(t, o)
	if _, err := vfs.Default.Lock(filepath.Join(o.Dir, "LOCK")); err == nil {
		t.Error("pebble locked an open journal")
	}
}
