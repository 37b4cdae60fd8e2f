package snapshot

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// rig is a past whose free space the test sets, and an image in a file.
type rig struct {
	*Store
	t   *testing.T
	img *image.Image
	log *journal.Log
	// records is the volume's own log.
	records *journal.Log
	free    atomic.Int64
	copy    record.Seq // Options.Mixed
	seq     record.Seq
}

func newRig(t *testing.T, o image.Options) *rig { return newRigOn(t, o, vfs.NewMem(), scratch) }

// newRigOn puts the journal and the layouts on other disks.
func newRigOn(t *testing.T, o image.Options, fs vfs.FS, scratch func() (Scratch, error)) *rig {
	t.Helper()
	img, err := image.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	j, err := journal.Open(journal.Options{Dir: "/journal", FS: fs, ReserveBytes: -1, MemTableBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	log, err := j.Log(record.VolumeID{9})
	if err != nil {
		t.Fatal(err)
	}
	records, err := j.Log(record.VolumeID{8})
	if err != nil {
		t.Fatal(err)
	}
	fetched, err := j.Log(record.VolumeID{7})
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{t: t, img: img, log: log, records: records}
	r.free.Store(1 << 40)
	r.Store = New(Options{Image: img, Self: record.MustServerID("a"), Log: func() (*journal.Log, error) { return log, nil }, Wall: time.Now,
		Fetched: func() (*journal.Log, error) { return fetched, nil },
		Records: func() *journal.Log { return records }, Trim: func() {
			if err := records.Trim(r.Store.Trim(r.Spared())); err != nil {
				t.Error(err)
			}
		}, Space: spaceOf(r.free.Load), Mixed: func() record.Seq { return r.copy }, Gone: func(*Snapshot, string) {}, Scratch: scratch, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	t.Cleanup(func() {
		r.Close()
		if err := errors.Join(j.Close(), img.Close()); err != nil {
			t.Error(err)
		}
	})
	return r
}

// spaceOf returns a disk on which named snapshots may use that many bytes more.
func spaceOf(free func() int64) *reclaim.Reclaimer {
	return reclaim.New(func() reclaim.Disk { return reclaim.Disk{Free: free() + reclaim.Disk{}.Scarce()} }, func() {})
}

// scratch is a file that is gone when it is closed.
func scratch() (Scratch, error) {
	f, err := os.CreateTemp("", "laid-out-*")
	if err != nil {
		return nil, err
	}
	return scratchFile{f}, os.Remove(f.Name())
}

type scratchFile struct{ *os.File }

func (scratchFile) Ahead(off, n int64) {}

func fileRig(t *testing.T, size int64) *rig {
	return newRig(t, image.Options{Path: filepath.Join(t.TempDir(), "image"), Size: size, Create: true})
}

// record writes the volume's next record.
func (r *rig) record(rec *record.Record) {
	r.t.Helper()
	rec.Volume, rec.Origin = r.records.Volume(), record.MustServerID("a")
	rec.Seal(record.Epoch{Counter: 1, Server: rec.Origin}, r.records.Last(), int64(r.seq))
	p, err := r.records.Write(journal.Batch{Records: []*record.Record{rec}})
	if err == nil {
		err = p.Wait()
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) take(name string) {
	r.t.Helper()
	r.seq++
	r.record(record.NewState(record.KindMark, []byte(name)))
	if err := r.Take(Snapshot{Name: name, Seq: r.seq}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) apply(c image.Change) {
	r.t.Helper()
	r.seq++
	r.record((&step{change: c}).record())
	err := r.Keep(r.seq, []image.Change{c})
	if err == nil {
		err = r.img.Apply([]image.Change{c})
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) write(off int64, n int, value byte) {
	r.t.Helper()
	r.apply(image.Change{Kind: record.KindWrite, Off: off, Len: int64(n), Data: bytes.Repeat([]byte{value}, n)})
}

func (r *rig) names() (names string) {
	for _, b := range r.Snapshots() {
		names += b.Name
	}
	return names
}

func TestNothingIsKeptWithoutASnapshot(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.write(0, 8192, 1)
	r.take("a")
	r.write(0, 8192, 2)
	if last := r.log.Last().Seq; last != 1 {
		t.Errorf("%d records are kept of one change after a snapshot, want 1", last)
	}
	r.seq++
	if err := r.Remove("a", r.seq); err != nil {
		t.Fatal(err)
	}
	r.write(0, 8192, 3)
	if r.log.Last().Seq != 1 || r.log.First() != 2 || !r.Idle() {
		t.Errorf("records %d to %d are kept for nothing", r.log.First(), r.log.Last().Seq)
	}
}

func TestWillSaveNamesOnlyBlocksThatAreNotSavedYet(t *testing.T) {
	r := fileRig(t, 1<<20)
	first, both := record.Extent{Lo: 512, Hi: 1024}, record.Extent{Lo: 512, Hi: 4097}
	if r.WillSave(first) {
		t.Error("a block would be saved without a snapshot")
	}
	r.take("a")
	r.write(0, 4096, 1)
	if r.WillSave(first) || !r.WillSave(both) {
		t.Errorf("the saved block: %v; with its unsaved neighbour: %v", r.WillSave(first), r.WillSave(both))
	}
	r.take("b")
	if !r.WillSave(first) {
		t.Error("the block would not be saved for a new snapshot")
	}
}

// A reader that runs concurrently with the writer sees exactly the snapshot's content.
func TestViewIsStableWhileTheVolumeIsWritten(t *testing.T) {
	const size = 1 << 20
	r := fileRig(t, size)
	r.write(0, size, 1)
	r.take("a")
	v, err := r.Look(r.Snapshots()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	want, done := bytes.Repeat([]byte{1}, size), make(chan struct{})
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			got := make([]byte, size)
			for over := false; !over && !t.Failed(); {
				select {
				case <-done:
					over = true // and once more
				default:
				}
				if err := v.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
					t.Errorf("the view has other content now; %v", err)
				}
			}
		})
	}
	for i := range int64(size / 4096) {
		r.write(i*4096*37%size, 4096, 2)
	}
	close(done)
	readers.Wait()
}

// Until a resync has applied all that came while it copied, the image is the state after no number.
func TestInconsistentImageIsNotSnapshotted(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.copy = 2
	r.take("a")
	r.take("b")
	r.take("c")
	if got := r.names(); got != "c" {
		t.Errorf("there are snapshots %q, want c", got)
	}
}

func TestOnlyANamedSnapshotIsTakenWithoutSpace(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.free.Store(-1)
	r.auto(0, time.Hour)
	r.take("a")
	if got := r.names(); got != "a" {
		t.Errorf("the snapshots are %q, want a", got)
	}
}

func TestSnapshotExpires(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.seq = 2
	for i, left := range []time.Duration{time.Hour, 0} {
		if err := r.Take(Snapshot{Name: string(rune('a' + i)), Seq: record.Seq(i + 1), Left: left}); err != nil {
			t.Fatal(err)
		}
	}
	r.Tidy(59 * time.Minute)
	if got := r.names(); got != "ab" {
		t.Errorf("after 59 minutes %q are left", got)
	}
	r.Tidy(time.Minute)
	if got := r.names(); got != "b" {
		t.Errorf("after an hour %q are left, want b", got)
	}
}

// mkfs and blkdiscard begin with a trim of the whole device. Holes cost nothing, however large.
func TestTrimOfAHugeVolumeKeepsItsData(t *testing.T) {
	const size = 8 << 40
	r := fileRig(t, size)
	r.write(5<<40, 1<<20, 1)
	r.take("a")
	began := time.Now()
	r.apply(image.Change{Kind: record.KindTrim, Off: 0, Len: size})
	if took := time.Since(began); took > 20*time.Second {
		t.Errorf("it took %v", took)
	}
	if n := r.Bytes(); n > 2<<20 {
		t.Errorf("%d bytes are kept of one MiB", n)
	}
	v, err := r.Look(r.Snapshots()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	got := make([]byte, 3<<20)
	if err := v.ReadAt(got, 5<<40-1<<20); err != nil {
		t.Fatal(err)
	}
	want := make([]byte, 3<<20)
	copy(want[1<<20:], bytes.Repeat([]byte{1}, 1<<20))
	if !bytes.Equal(got, want) {
		t.Error("the data is not as it was")
	}
	for x, err := range v.ChangedWithin(record.Extent{Hi: 1 << 62}) {
		if err != nil || x.Len() != size {
			t.Errorf("changed is %v, %v", x, err)
		}
	}
}

// spoiled is a file with a sector that cannot be read.
type spoiled struct {
	*os.File
	at atomic.Int64
}

func (s *spoiled) ReadAt(p []byte, off int64) (int, error) {
	if at := s.at.Load(); at > 0 && off <= at && at < off+int64(len(p)) {
		return 0, syscall.EIO
	}
	return s.File.ReadAt(p, off)
}

// An unreadable block is missing from the snapshot, but the rest is intact, and the write heals the image.
func TestOnlyTheUnreadableBlockIsMissing(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "image"))
	if err != nil {
		t.Fatal(err)
	}
	disk := &spoiled{File: f}
	r := newRig(t, image.Options{Path: f.Name(), Size: 1 << 20, OpenFile: func() (image.File, error) { return disk, nil }})
	r.img.UseSums(sumstest.Table())
	r.write(0, 1<<20, 1)
	r.take("a")
	disk.at.Store(10000)
	r.write(0, 64<<10, 2)
	disk.at.Store(0)
	v, err := r.Look(r.Snapshots()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	for block := range int64(16) {
		b := make([]byte, 4096)
		err := v.ReadAt(b, block*4096)
		if block == 2 && !errors.Is(err, ErrLost) || block != 2 && (err != nil || b[0] != 1) {
			t.Errorf("block %d: %v, begins with %d", block, err, b[0])
		}
	}
}

// Look opens the volume as it was at a snapshot. The caller must close the View.
func (p *Store) Look(b Snapshot) (*View, error) { return p.LookAt(b, b.Seq) }
