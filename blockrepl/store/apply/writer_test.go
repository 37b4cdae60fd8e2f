package apply

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A batch that finds no space waits, as do later ones. The journal gets no hole, and no batch is reported as
// durable too early.
func TestBatchesWaitForSpaceInOrder(t *testing.T) {
	var free atomic.Int64
	free.Store(1 << 40)
	j, err := journal.Open(journal.Options{Dir: "/journal", FS: vfs.NewMem(), MemTableBytes: 4 << 20, ReserveBytes: 16 << 20,
		FreeBytes: func() (int64, error) { return free.Load(), nil }})
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()
	log, err := j.Log(record.VolumeID{1})
	if err != nil {
		t.Fatal(err)
	}
	v := newVolume(t)
	w := NewWriter(v, WriterOptions{Log: func() *journal.Log { return log }, Saved: &saved.Start{},
		Clock: func() replica.Time { return 1 }, Wall: time.Now, Took: func(time.Duration) {}})
	var run sync.WaitGroup
	run.Go(w.Run)

	free.Store(1 << 20)
	recs := chain(record.Pos{}, 400, 64<<10)
	next, waits := 0, 0
	write := func() {
		t.Helper()
		s := &saved.Store{ID: uint64(next + 1), Records: recs[next : next+1]}
		next++
		full, failed := w.Write(s)
		if failed != nil || full != nil && !errors.Is(full, journal.ErrNoSpace) {
			t.Fatalf("batch %d: %v, %v", s.ID, full, failed)
		}
		if full != nil {
			waits = next
		}
	}
	for waits == 0 { // until the journal has looked at its disk again
		write()
	}
	write()
	write()
	if found, err := w.Retry(); found || err != nil {
		t.Errorf("space was found: %v, %v", found, err)
	}
	if got := log.Last().Seq; got != record.Seq(waits-1) {
		t.Errorf("the journal ends at %d, while batch %d waits", got, waits)
	}
	free.Store(1 << 40)
	for found := false; !found; {
		if found, err = w.Retry(); err != nil {
			t.Fatal(err)
		}
	}
	v.await(func() bool { return v.stored == uint64(next) })
	if want := recs[next-1].Pos(); v.mark.Durable != want || log.Last() != want {
		t.Errorf("the mark is at %v and the journal at %v, want %v", v.mark.Durable, log.Last(), want)
	}
	w.Close()
	run.Wait()
}
