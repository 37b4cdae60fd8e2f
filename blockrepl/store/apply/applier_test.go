package apply

import (
	"bytes"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// volume records the calls that it receives.
type volume struct {
	t       *testing.T
	applied func(record.Seq) // called first, when set

	mu     sync.Mutex
	stored uint64
	mark   datadir.HighWaterMark
	synced record.Seq
	heard  sync.Cond
}

func newVolume(t *testing.T) *volume {
	v := &volume{t: t}
	v.heard.L = &v.mu
	return v
}

// note changes it.
func (v *volume) note(change func()) {
	v.mu.Lock()
	change()
	v.heard.Broadcast()
	v.mu.Unlock()
}

// await waits until ok, which may inspect the volume, returns true.
func (v *volume) await(ok func() bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for !ok() {
		v.heard.Wait()
	}
}

func (v *volume) JournalResets() uint64   { return 1 }
func (v *volume) AppliedEarly(record.Seq) {}

func (v *volume) Applied(_ uint64, seq record.Seq, _ []*record.Record) {
	if v.applied != nil {
		v.applied(seq)
	}
}
func (v *volume) Synced(_ uint64, seq record.Seq, _ []saved.Sample) {
	v.note(func() { v.synced = seq })
}
func (v *volume) Mend(error) bool { return false }
func (v *volume) Unreadable(seq record.Seq, err error) {
	v.t.Errorf("record %d cannot be read: %v", seq, err)
}
func (v *volume) Resize(int64) error                           { return errors.New("no resize is expected") }
func (v *volume) Full(err error)                               { v.t.Errorf("full: %v", err) }
func (v *volume) Awaited(record.Seq)                           {}
func (v *volume) Fits()                                        {}
func (v *volume) Fail(what string, err error)                  { v.t.Errorf("%s failed: %v", what, err) }
func (v *volume) Stored(id uint64)                             { v.note(func() { v.stored = id }) }
func (v *volume) SetHighWater(k datadir.HighWaterMark, _ bool) { v.note(func() { v.mark = k }) }

// disks returns an applier whose records are all in memory, and its image.
func disks(t *testing.T, v *volume, recs []*record.Record) (*Applier, *Checkpointer, *image.Image) {
	t.Helper()
	img, err := image.Open(image.Options{Path: filepath.Join(t.TempDir(), "image"), Size: 64 << 20, Create: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { img.Close() })
	ring := &Ring{Budget: NewBudget(1 << 30)}
	ring.Add(recs, 0)
	began := time.Now()
	a, c := New(v, Options{
		Image: img, Samples: NewSampler(img, slog.New(slog.DiscardHandler)), Ring: ring, Log: func() *journal.Log { return nil },
		Clock:     func() replica.Time { return replica.Time(time.Since(began)) + 1 },
		TookApply: func(time.Duration) {}, TookSync: func(time.Duration) {},
	})
	return a, c, img
}

// pressed makes records of one byte each, which are small in the journal.
func pressed(t *testing.T, lengths ...int) (recs []*record.Record) {
	t.Helper()
	var last record.Pos
	for i, n := range lengths {
		codec, stored := record.Pack(bytes.Repeat([]byte{byte(i + 1)}, n))
		rec, err := record.NewStored(0, int64(n), codec, stored)
		if err != nil {
			t.Fatal(err)
		}
		rec.Volume = record.VolumeID{1}
		rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, last, 1)
		last = rec.Pos()
		recs = append(recs, rec)
	}
	return recs
}

// The records of one call of the image were bounded by their encoded bytes only: 512
// writes of 32 MiB of one byte are 90 KiB encoded, and were 16 GiB in the applier.
func TestApplierBoundsMemoryForCompressibleRecords(t *testing.T) {
	const size = 8 << 20
	recs := pressed(t, size, size, size, size, size, size)
	a, _, _ := disks(t, newVolume(t), recs)
	last, got, err := a.step(1, record.Seq(len(recs)))
	if err != nil {
		t.Fatal(err.err)
	}
	if got > size+4096 || last != 1 {
		t.Errorf("one step took %d records of %d MiB, %d MiB together", last, size>>20, got>>20)
	}
}

// The scratch of the largest write that a volume ever saw stayed with its applier: a
// server of a thousand volumes kept 32 GiB.
func TestApplierReleasesALargeScratchBuffer(t *testing.T) {
	a, _, _ := disks(t, newVolume(t), pressed(t, record.MaxPayload, 4096))
	for seq := range record.Seq(2) {
		if _, _, err := a.step(seq+1, seq+1); err != nil {
			t.Fatal(err.err)
		}
	}
	if slices.ContainsFunc(a.taken[:cap(a.taken)], func(p []byte) bool { return p != nil }) {
		t.Error("an idle applier keeps the buffer of a write")
	}
}

// Bug: a checkpoint could reach the loop before the Applied for its number. The loop dropped it, so a resync
// that waited for it ended only with the next write.
func TestLoopLearnsOfAppliedRecordsBeforeTheirCheckpoint(t *testing.T) {
	v := newVolume(t)
	a, c, img := disks(t, v, pressed(t, 4096, 4096, 4096))
	v.applied = func(seq record.Seq) {
		if now := a.Applied(); now >= seq {
			t.Errorf("number %d may be called fsynced in the image, the loop hears of %d only now", now, seq)
		}
	}
	var runs sync.WaitGroup
	runs.Go(a.Run)
	runs.Go(c.Run)
	a.To(3)
	if err := a.Reach(t.Context(), 3); err != nil {
		t.Fatal(err)
	}
	c.Ask(3)
	v.await(func() bool { return v.synced == 3 })
	a.Close()
	c.Close()
	runs.Wait()
	got := make([]byte, 4096)
	if err := img.ReadAt(got, 0); err != nil || got[0] != 3 {
		t.Errorf("the image holds %d, %v; want the third record", got[0], err)
	}
}

// Records that are read from the journal are freed once they are applied, but the loop keeps those that
// the start could not read.
func TestRecordPostedToTheLoopIsNotFreed(t *testing.T) {
	j, err := journal.Open(journal.Options{Dir: t.TempDir(), ReserveBytes: -1})
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()
	log, err := j.Log(record.VolumeID{1})
	if err != nil {
		t.Fatal(err)
	}
	recs := pressed(t, 4096, 4096)
	p, err := log.Write(journal.Batch{Records: recs})
	if err == nil {
		err = p.Wait()
	}
	if err != nil {
		t.Fatal(err)
	}
	a, _, _ := disks(t, newVolume(t), nil)
	a.log, a.missed = func() *journal.Log { return log }, []record.Seq{2}
	if last, _, failed := a.step(1, 2); failed != nil || last != 2 {
		t.Fatalf("applied through %d: %v", last, failed)
	}
	if len(a.found) != 1 || !bytes.Equal(a.found[0].Raw, recs[1].Raw) {
		t.Errorf("the loop got %d records, or of other bytes", len(a.found))
	}
}

// Within a redo, damaged old content is not repaired before it is saved for a snapshot.
func TestLaterRecordsStayOutOfTheRedo(t *testing.T) {
	v := newVolume(t)
	a, _, img := disks(t, v, pressed(t, 4096, 4096, 4096))
	a.redoTo.Store(2)
	img.BeginRedo()
	var ends []record.Seq
	v.applied = func(seq record.Seq) {
		if ends = append(ends, seq); seq == 3 {
			a.Close()
		}
	}
	a.To(3)
	a.Run()
	if ends[0] != 2 || img.Redoing() {
		t.Errorf("the batches end at %v, and the redo at 2", ends)
	}
}
