package apply

import (
	"bytes"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

const erasedBytes = 6 * snapshot.PartBytes

// tightDisk is a volume with a snapshot at number 1, on a disk with space for a third of its data.
type tightDisk struct {
	*Applier
	t    *testing.T
	data []byte
	// saving is called whenever old contents are about to be written.
	saving func()
	full   atomic.Bool // the journal refuses writes
}

func newTightDisk(t *testing.T, recs ...*record.Record) *tightDisk {
	t.Helper()
	last := record.Pos{Seq: 1}
	for _, rec := range recs {
		rec.Volume = record.VolumeID{1}
		rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, last, 1)
		last = rec.Pos()
	}
	a, _, img := disks(t, newVolume(t), recs)
	if !img.FastZero() {
		t.Skip("needs a file system with holes")
	}
	d := &tightDisk{Applier: a, t: t, data: make([]byte, erasedBytes), saving: func() {}}
	rand.NewChaCha8([32]byte{}).Read(d.data)
	d.must(img.Apply([]image.Change{{Kind: record.KindWrite, Len: erasedBytes, Data: d.data}}))
	j, err := journal.Open(journal.Options{Dir: "/journal", FS: vfs.NewMem(), ReserveBytes: 1 << 20, MemTableBytes: 4 << 20, FreeBytes: d.journalFree})
	d.must(err)
	t.Cleanup(func() { d.must(j.Close()) })
	need, _ := img.SpaceNeed()
	a.snapshotStore = snapshot.New(snapshot.Options{
		Image: img, FileSystem: need.FileSystem, Self: record.MustServerID("a"), Logger: slog.New(slog.DiscardHandler),
		Log:     func() (*journal.Log, error) { return j.Log(record.VolumeID{2}) },
		Records: func() *journal.Log { return nil },
		Space:   reclaim.New(func() reclaim.Disk { return reclaim.Disk{Free: reclaim.Disk{}.Scarce() + d.free()} }, func() {}),
		Mixed:   func() record.Seq { return 0 },
		Gone:    func(b *snapshot.Snapshot, why string) { t.Errorf("snapshot %s is gone: %s", b.Name, why) },
		Wall: func() time.Time {
			d.saving()
			return time.Now()
		},
	})
	t.Cleanup(a.snapshotStore.Close)
	d.must(a.snapshotStore.Take(snapshot.Snapshot{Name: "before", Seq: 1}))
	return d
}

func (d *tightDisk) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *tightDisk) journalFree() (int64, error) {
	if d.full.Load() {
		return 0, nil
	}
	return 1 << 40, nil
}

// free returns how many more bytes snapshots may take.
func (d *tightDisk) free() int64 {
	size := d.img.Size()
	return erasedBytes*4/3 - (size - image.SpaceNeedOf(d.img.Path(), size).Left) - d.snapshotStore.Bytes()
}

// finish applies the records from 2 through last, and checks the image and the snapshot.
func (d *tightDisk) finish(last record.Seq) {
	d.t.Helper()
	for seq := record.Seq(1); seq < last; {
		var failed *failure
		if seq, _, failed = d.step(seq+1, last); failed != nil {
			d.t.Fatal(failed.err)
		}
	}
	got := make([]byte, erasedBytes)
	if d.must(d.img.ReadAt(got, 0)); !bytes.Equal(got[:512], d.data[:512]) || !record.IsZero(got[512:]) {
		d.t.Error("the image must be erased from byte 512 on")
	}
	v, err := d.snapshotStore.LookAt(d.snapshotStore.Snapshots()[0], 1)
	d.must(err)
	defer v.Close()
	if d.must(v.ReadAt(got, 0)); !bytes.Equal(got, d.data) {
		d.t.Error("the snapshot has changed")
	}
}

// Bug: a large trim destroyed the snapshots, although it only moves their blocks from the image to the journal.
func TestErasingNeedsNoSpaceForSnapshots(t *testing.T) {
	for name, erase := range map[string]func(off, n int64) *record.Record{"trim": record.NewTrim, "zeroes": record.NewZero} {
		for shape, length := range map[string]int64{"one request": erasedBytes, "a batch of small ones": 1 << 20} {
			t.Run(name+", "+shape, func(t *testing.T) {
				var recs []*record.Record
				for off := int64(512); off < erasedBytes; off += length {
					recs = append(recs, erase(off, min(length, erasedBytes-off)))
				}
				d := newTightDisk(t, recs...)
				d.saving = func() {
					if free := d.free(); free < snapshot.PartBytes/2 {
						t.Errorf("only %d bytes are free halfway", free)
					}
				}
				d.finish(record.Seq(1 + len(recs)))
			})
		}
	}
}

func TestNoReaderSeesHalfATrim(t *testing.T) {
	d := newTightDisk(t, record.NewTrim(512, erasedBytes-512))
	got, waited := make([]byte, erasedBytes), 0
	d.saving = func() {
		switch err := d.img.ReadAt(got, 0); {
		case errors.Is(err, image.ErrNoSpace) && errors.Is(err, image.ErrWithheld):
			waited++
			d.full.Store(true)
		case err != nil || !bytes.Equal(got, d.data):
			t.Errorf("a read sees a part of the trim: %v", err)
		}
	}
	if _, _, failed := d.step(2, 2); failed == nil || !errors.Is(failed.err, snapshot.ErrWaits) || waited == 0 {
		t.Fatalf("the trim must wait halfway for a full journal: %+v, after %d reads have waited", failed, waited)
	}
	d.saving()
	if err := d.img.ReadAt(got[:4096], erasedBytes); err != nil {
		t.Errorf("a read beside the waiting trim: %v", err)
	}
	d.saving = func() {}
	d.full.Store(false)
	d.finish(2)
}
