package snapshot

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// restart replaces the past with one that loads what this one has stored.
func (r *rig) restart() {
	r.t.Helper()
	r.Close()
	r.Store = New(r.o)
	if err := r.Load(r.log, r.seq, 0, ""); err != nil {
		r.t.Fatal(err)
	}
}

// content reads a whole snapshot.
func (r *rig) content(b Snapshot) ([]byte, error) {
	v, err := r.Look(b)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	got := make([]byte, v.Size)
	return got, v.ReadAt(got, 0)
}

// countingFS counts the bytes that are read from the journal's tables and payload files.
type countingFS struct {
	vfs.FS
	read *atomic.Int64
}

func (c countingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := c.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return countingFile{f, c.read}, nil
}

type countingFile struct {
	vfs.File
	read *atomic.Int64
}

func (f countingFile) ReadAt(p []byte, off int64) (int, error) {
	f.read.Add(int64(len(p)))
	return f.File.ReadAt(p, off)
}

func TestSnapshotsAreTakenRemovedAndLoadedWithoutReadingOldContents(t *testing.T) {
	const (
		snapshots = 20
		blocks    = 200         // saved for each
		oneIndex  = blocks * 20 // bytes
	)
	var read atomic.Int64
	o := image.Options{Path: filepath.Join(t.TempDir(), "image"), Size: 2 * blocks * 4096, Create: true}
	r := newRigOn(t, o, countingFS{vfs.NewMem(), &read}, scratch)
	now := r.writeNoise(0, int(o.Size))
	var changes []image.Change
	for block := range int64(blocks) {
		changes = append(changes, image.Change{Kind: record.KindWrite, Off: 2 * block * 4096, Len: 4096, Data: now[:4096]})
	}
	for i := range snapshots {
		r.take(fmt.Sprint("s", i))
		if err := r.Keep(r.seq+1, changes); err != nil {
			t.Fatal(err)
		}
	}
	if r.Bytes() < snapshots*blocks*4096 {
		t.Fatalf("only %d bytes are kept", r.Bytes())
	}
	cost := func(job func()) int64 {
		before := read.Load()
		job()
		r.Tidy(time.Second)
		r.compactAll()
		return read.Load() - before
	}
	cost(func() {})
	if n := cost(func() { r.take("more") }); n > 0 {
		t.Errorf("one more snapshot reads %d bytes", n)
	}
	start := cost(r.restart)
	if start > r.Bytes()/50 {
		t.Errorf("a start reads %d bytes, with %d bytes of old contents", start, r.Bytes())
	}
	if n := cost(func() { r.remove("s10") }); n == 0 || n > 10*oneIndex {
		t.Errorf("a removal reads %d bytes, and the index of one snapshot has about %d", n, oneIndex)
	}
	if n := cost(r.restart); n > start+oneIndex {
		t.Errorf("the next start reads %d bytes, and the first one %d", n, start)
	}
}

func TestBlocksThatAreSavedAgainAfterRestartsAreCompacted(t *testing.T) {
	const size = 256 << 10
	r := fileRig(t, size)
	want := r.writeNoise(0, size)
	r.take("a")
	for range 4 {
		r.writeNoise(0, size)
		r.restart()
	}
	r.compactAll()
	if got, err := r.content(r.Snapshots()[0]); err != nil || !bytes.Equal(got, want) || r.Bytes() > size*5/4 {
		t.Errorf("the snapshot takes %d bytes, want %d, or differs: %v", r.Bytes(), size, err)
	}
}

func TestStartMarksTheSnapshotsThatNeedATruncatedFile(t *testing.T) {
	dir := t.TempDir()
	r := fileRig(t, 1<<20)
	open := func() *journal.Journal {
		j, err := journal.Open(journal.Options{Dir: dir, ReserveBytes: -1, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		if r.log, err = j.Log(record.VolumeID{9}); err != nil {
			t.Fatal(err)
		}
		r.o.Log = func() (*journal.Log, error) { return r.log, nil }
		r.restart()
		return j
	}
	j := open()
	r.writeNoise(0, 64<<10)
	r.take("a")
	want := r.writeNoise(0, 1<<20)
	r.take("b")
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	names, _ := filepath.Glob(filepath.Join(dir, "payload.packed.*"))
	if len(names) != 1 || os.Truncate(names[0], 4096) != nil {
		t.Fatalf("no file was truncated: %v", names)
	}
	defer open().Close()
	list := r.Snapshots()
	if len(list) != 2 || !list[0].Damaged || list[1].Damaged {
		t.Fatalf("snapshots %+v, want a damaged and b whole", list)
	}
	if _, err := r.content(list[0]); !isDamage(err) || !strings.Contains(err.Error(), names[0]) {
		t.Errorf("a read of a: %v", err)
	}
	if got, err := r.content(list[1]); err != nil || !bytes.Equal(got, want) {
		t.Errorf("b differs: %v", err)
	}
}
