package apply

import (
	"bytes"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// coldFile is an image of zeroes that discards its writes. It counts how its blocks are requested and read.
type coldFile struct {
	hang chan struct{} // if not nil, Prefetch waits until it is closed

	mu          sync.Mutex
	requested   map[int64]bool // and not read since
	requests    int            // blocks
	most        int            // of requested
	unrequested int            // blocks that were read without a request
}

func (f *coldFile) Prefetch(off, n int64) {
	if f.hang != nil {
		<-f.hang
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for at := off; at < off+n; at += image.BlockBytes {
		f.requested[at] = true
		f.requests++
	}
	f.most = max(f.most, len(f.requested))
}

func (f *coldFile) ReadAt(p []byte, off int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for at := off; at+image.BlockBytes <= off+int64(len(p)); at += image.BlockBytes {
		if !f.requested[at] {
			f.unrequested++
		}
		delete(f.requested, at)
	}
	clear(p)
	return len(p), nil
}

func (f *coldFile) WriteAt(p []byte, _ int64) (int, error) { return len(p), nil }
func (f *coldFile) Sync() error                            { return nil }
func (f *coldFile) Close() error                           { return nil }

// slowSums is a file system whose reads take time while slow is set. It counts those in flight.
type slowSums struct {
	logfile.Files
	slow atomic.Bool

	mu             sync.Mutex
	inFlight, most int
}

type slowSumsFile struct {
	logfile.File
	of *slowSums
}

func (s *slowSums) Open(path string) (logfile.File, error) {
	f, err := s.Files.Open(path)
	return slowSumsFile{f, s}, err
}

func (s *slowSums) count(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight += n
	s.most = max(s.most, s.inFlight)
}

func (f slowSumsFile) ReadAt(p []byte, off int64) (int, error) {
	if f.of.slow.Load() {
		f.of.count(1)
		time.Sleep(time.Millisecond)
		f.of.count(-1)
	}
	return f.File.ReadAt(p, off)
}

// coldDisk is a running applier on a coldFile, in a bubble.
type coldDisk struct {
	*Applier
	*coldFile
	t    *testing.T
	sums *slowSums
	last record.Pos
}

// scatter is the distance between the writes of a test, at which each has its own page of sums.
const scatter = 4 << 20

func onColdDisk(t *testing.T, body func(d *coldDisk)) {
	synctest.Test(t, func(t *testing.T) {
		const size = 2 * aheadRecords * scatter
		fs := vfs.NewMem()
		d := &coldDisk{t: t, coldFile: &coldFile{requested: map[int64]bool{}}, sums: &slowSums{Files: datadirtest.Files{FS: fs}}}
		img, err := image.Open(image.Options{Size: size, OpenFile: func() (image.File, error) { return d.coldFile, nil }})
		d.must(err)
		defer img.Close()
		img.UseSums(d.coldSums(size / image.BlockBytes))
		j, err := journal.Open(journal.Options{Dir: "/journal", FS: fs, ReserveBytes: -1, MemTableBytes: 4 << 20})
		d.must(err)
		defer j.Close()
		log, err := j.Log(record.VolumeID{1})
		d.must(err)
		quiet := slog.New(slog.DiscardHandler)
		snapshots := snapshot.New(snapshot.Options{
			Image: img, Self: record.MustServerID("a"), Logger: quiet, Wall: time.Now,
			Log:     func() (*journal.Log, error) { return j.Log(record.VolumeID{2}) },
			Records: func() *journal.Log { return nil },
			Space:   reclaim.New(func() reclaim.Disk { return reclaim.Disk{Free: 1 << 40} }, func() {}),
			Mixed:   func() record.Seq { return 0 },
		})
		defer snapshots.Close()
		d.Applier, _ = New(newVolume(t), Options{
			Image: img, Samples: NewSampler(img, quiet), Ring: &Ring{Budget: NewBudget(1 << 30)}, Log: func() *journal.Log { return log }, SnapshotStore: snapshots,
			Clock: func() replica.Time { return 1 }, TookApply: func(time.Duration) {},
		})
		var run sync.WaitGroup
		run.Go(d.Run)
		defer run.Wait()
		defer d.Applier.Close()
		body(d)
	})
}

// coldSums returns a table with pages on its disk for the first 200 scattered writes, and none in memory.
func (d *coldDisk) coldSums(blocks int64) *sums.Table {
	store := sums.NewStore(d.sums, "/sums")
	store.Shrink(1 << 20) // so that Tidy writes the pages
	table := store.Open(sums.Options{ID: record.VolumeID{1}, Blocks: blocks, Anew: true, Blank: true})
	for i := range int64(200) {
		block := i*scatter/image.BlockBytes + 9
		table.Set(sums.Update{Lo: block, Hi: block + 1, Fill: sums.Bad})
	}
	table.Sync()
	table.Tidy()
	table.Close()
	return sums.NewStore(d.sums, "/sums").Open(sums.Options{ID: record.VolumeID{1}, Blocks: blocks})
}

func (d *coldDisk) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *coldDisk) seal(recs ...*record.Record) []*record.Record {
	for _, rec := range recs {
		rec.Volume = record.VolumeID{1}
		rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, d.last, 1)
		d.last = rec.Pos()
	}
	return recs
}

// writes returns n scattered writes.
func (d *coldDisk) writes(n, length int) (recs []*record.Record) {
	for i := range int64(n) {
		codec, stored := record.Pack(bytes.Repeat([]byte{7}, length))
		rec, err := record.NewStored(i*scatter, int64(length), codec, stored)
		d.must(err)
		recs = append(recs, rec)
	}
	return d.seal(recs...)
}

func (d *coldDisk) snapshot() []*record.Record {
	return d.seal(writers.MarkPayload{Detach: true, Command: new(writers.Snapshot{Name: "one"}.Mark())}.Record())
}

func (d *coldDisk) arrive(recs []*record.Record) {
	d.ring.Add(recs, d.Applied())
	d.Arrived(recs)
	synctest.Wait()
}

func (d *coldDisk) applyAll() {
	d.To(d.last.Seq)
	ctx, cancel := context.WithTimeout(d.t.Context(), time.Minute)
	defer cancel()
	d.must(d.Reach(ctx, d.last.Seq))
	synctest.Wait()
}

func TestBlocksAreRequestedWhenTheirRecordsArrive(t *testing.T) {
	for _, test := range []struct {
		name             string
		snapshot         bool
		length, requests int
	}{{"whole blocks", false, 4096, 0}, {"parts of blocks", false, 512, 32}, {"with a snapshot", true, 8192, 64}} {
		onColdDisk(t, func(d *coldDisk) {
			if test.snapshot {
				d.arrive(d.snapshot())
				d.applyAll()
			}
			d.arrive(d.writes(32, test.length))
			before := d.requests
			d.applyAll()
			if before != test.requests || d.requests != before || d.unrequested > 0 {
				t.Errorf("%s: %d blocks are requested before the commit and %d in all, want %d; %d are read without a request", test.name, before, d.requests, test.requests, d.unrequested)
			}
			d.arrive(d.writes(32, 4096))
			if d.requests != before {
				t.Errorf("%s: %d blocks are requested that need not be saved", test.name, d.requests-before)
			}
		})
	}
}

func TestBlocksAreRequestedForASnapshotThatArrivesWithItsWrites(t *testing.T) {
	onColdDisk(t, func(d *coldDisk) {
		d.arrive(d.snapshot())
		d.arrive(d.writes(32, 4096))
		d.arrive(d.writes(1, 512)) // the requests pass the writes before the snapshot is taken
		d.applyAll()
		if d.most < 32 {
			t.Errorf("at most %d blocks were requested at once", d.most)
		}
	})
}

func TestRecordsFromTheJournalAreRequestedByTheBatch(t *testing.T) {
	onColdDisk(t, func(d *coldDisk) {
		p, err := d.log().Write(journal.Batch{Records: d.writes(100, 512)})
		d.must(err)
		d.must(p.Wait())
		d.applyAll()
		if d.most != 100 || d.unrequested > 0 {
			t.Errorf("at most %d blocks were requested at once, and %d were read without a request", d.most, d.unrequested)
		}
	})
}

func TestRequestsStayWithinTheirBounds(t *testing.T) {
	onColdDisk(t, func(d *coldDisk) {
		d.arrive(d.writes(2*aheadRecords, 512))
		if d.requests != aheadRecords {
			t.Errorf("%d blocks are requested, want %d", d.requests, aheadRecords)
		}
	})
	onColdDisk(t, func(d *coldDisk) {
		d.arrive(d.snapshot())
		d.applyAll()
		for i := range int64(20) {
			d.arrive(d.seal(record.NewTrim(i<<28, 1<<28)))
		}
		if got := d.requests * image.BlockBytes; got != aheadBytes {
			t.Errorf("%d bytes are requested, want %d", got, aheadBytes)
		}
	})
}

func TestPagesOfSumsAreReadSideBySide(t *testing.T) {
	onColdDisk(t, func(d *coldDisk) {
		d.sums.slow.Store(true)
		d.arrive(d.writes(200, 512))
		time.Sleep(time.Second)
		synctest.Wait() // unlike the sleep, it orders the reads' writes before what follows
		if d.sums.most != sumLoadsMax {
			t.Errorf("at most %d reads were in flight, want %d", d.sums.most, sumLoadsMax)
		}
		d.sums.most = 0
		d.applyAll()
		if d.sums.most > 0 {
			t.Error("the applier had to read sums")
		}
	})
}

func TestRecordsArriveWhileTheDiskHangs(t *testing.T) {
	onColdDisk(t, func(d *coldDisk) {
		d.hang = make(chan struct{})
		d.arrive(d.writes(10, 512))
		d.arrive(d.writes(10, 512))
		d.ring.Cut(5)
		d.Cut(5)
		close(d.hang)
		synctest.Wait()
		if d.requests != 10 {
			t.Errorf("%d blocks are requested, want those of the first call", d.requests)
		}
	})
}
