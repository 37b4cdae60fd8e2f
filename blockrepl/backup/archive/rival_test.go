package archive_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

func rivalOfNewest(w *modeltest.World) *archive.LogSegment {
	w.T.Helper()
	p, err := restore.PlanNewest(w.T.Context(), w.Up[0].Archive)
	if err != nil {
		w.T.Fatal(err)
	}
	rivals, err := p.Rivals(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	if len(rivals) == 0 {
		return nil
	}
	return &rivals[0]
}

func wantPosition(w *modeltest.World, at record.Pos, want []byte) {
	w.T.Helper()
	p, err := restore.PlanPosition(w.T.Context(), w.Up[0].Archive, at)
	if got := modeltest.Restored(w.T, p, err); !bytes.Equal(got, want) || p.Manifest.Size < int64(len(want)) {
		w.T.Errorf("at %v: got other content, or room for only %d of %d bytes", at, p.Manifest.Size, len(want))
	}
}

func TestOnlyAWholePositionIsParsed(t *testing.T) {
	for text, want := range map[string]bool{"7/00000000000000ab": true, "7/ab": false, "7": false, "": false, "0/00000000000000ab": false, "7/0000000000000000": false, "7/00000000000000abx": false} {
		if at, got := archive.ParsePosition(text); got != want || got && at != (record.Pos{Seq: 7, Sum: 0xab}) {
			t.Errorf("%q: got %v, %t", text, at, got)
		}
	}
}

func TestEveryAbandonedHistoryIsRestorableUntilItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(modeltest.Noon)) // until after the times of the records, so that backups can expire
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		a, ctx := w.Up[0].Archive, t.Context()
		shared := live(w, 0, 2)
		lost := map[record.Pos][]byte{}
		for i := range 2 {
			w.Add(record.NewResize(w.VolumeSize + 4096))
			end := live(w, 0, 30)
			w.Send(0, false)
			lost[end.Pos()] = w.At(end.Seq)
			revert(w, shared.Seq)
			live(w, i+1, 2)
			prevail(w)
		}
		p, err := restore.PlanNewest(ctx, a)
		if err != nil {
			t.Fatal(err)
		}
		rivals, err := p.Rivals(ctx)
		if err != nil || len(rivals) != len(lost) {
			t.Fatalf("got %v, %v; want %d histories", rivals, err, len(lost))
		}
		for _, end := range rivals {
			wantPosition(w, end.To, lost[end.To])
		}
		if _, err := restore.PlanPosition(ctx, a, record.Pos{Seq: shared.Seq, Sum: 1}); !archive.IsDamage(err) {
			t.Errorf("an unknown checksum: got %v", err)
		}
		for range 3 {
			live(w, 0, 1)
			w.NextBase(retention.Keep{Age: time.Nanosecond})
		}
		if _, err := restore.PlanPosition(ctx, a, rivals[0].To); !errors.Is(err, restore.ErrNoPoint) {
			t.Errorf("after the expiry: got %v", err)
		}
	})
}

// Bug: a twin's newest writes were pruned at once if the prevailing history's last write was older than the retention.
func TestAbandonedHistoryExpiresByItsOwnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keep := retention.Keep{Age: 24 * time.Hour}
		time.Sleep(time.Until(modeltest.Noon) + 2*keep.Age)
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		a, ctx := w.Up[0].Archive, t.Context()
		shared := live(w, 0, 2)
		w.Clock = time.Now().UnixNano()
		lost := live(w, 0, 5)
		content := w.At(lost.Seq)
		w.Send(0, false)
		revert(w, shared.Seq)
		w.Clock = shared.Time
		live(w, 0, 20)
		prevail(w)
		w.NextBase(retention.Keep{})
		keep = keep.WithAbandoned(w.Up[0].Abandonments())
		prune := func(wantHolds int) {
			t.Helper()
			lock, err := a.Lock(ctx, "a")
			if err != nil {
				t.Fatal(err)
			}
			_, err = retention.Prune(ctx, a, lock, keep, time.Now())
			if err := errors.Join(err, lock.Release(ctx)); err != nil {
				t.Fatal(err)
			}
			holds, err := retention.Holds(ctx, a, "db", keep, time.Now())
			if err != nil || len(holds) != wantHolds {
				t.Errorf("got %v, %v; want %d holds", holds, err, wantHolds)
			}
		}
		prune(1)
		wantPosition(w, lost.Pos(), content)
		time.Sleep(keep.Age + time.Minute)
		prune(0)
		if _, err := restore.PlanPosition(ctx, a, lost.Pos()); !archive.IsDamage(err) && !errors.Is(err, restore.ErrNoPoint) {
			t.Errorf("after the expiry: got %v", err)
		}
	})
}

// Uploader 1 is the original, and uploader 0 is a copy that was made with its memory.
func TestRestoreNamesTheHistoryThatATwinHasDisplaced(t *testing.T) {
	for _, writes := range []int{2, 5, 20} {
		w := modeltest.NewWorld(t, 5, nil, keepsVersions{storetest.NewMemoryStore()})
		a, ctx := w.Up[0].Archive, t.Context()
		w.Busy = 0
		w.Put(0, 1<<20)
		w.NextBase(retention.Keep{})
		shared := w.Commit
		w.Scatter(5, 1<<20)
		w.Send(1, false)
		vouched, content := w.Recs[w.Commit-1].Pos(), w.At(w.Commit)
		if _, err := a.PutRecords(ctx, w.Recs[shared-1].Pos(), w.Recs[shared:shared+1]); err != nil {
			t.Fatal(err)
		}
		if got := rivalOfNewest(w); got != nil {
			t.Errorf("a concurrent sender's segment counts as a history: %v", got)
		}
		revert(w, shared)
		w.Scatter(writes, 1<<20)
		if _, err := w.Up[0].Send(ctx); err != nil {
			t.Fatal(err)
		}
		if rivalOfNewest(w) == nil {
			t.Errorf("%d writes: the restore knows of one history", writes)
		}
		wantPosition(w, vouched, content)
		wantPosition(w, w.Last(), w.At(w.Commit))
		for at, want := range map[record.Pos]bool{vouched: true, w.Recs[shared-1].Pos(): false} {
			if got, err := a.LivingRival(ctx, w.Up[0].Manifest(), at); (got != nil) != want || err != nil {
				t.Errorf("%d writes, at %v: got %v, %v", writes, at, got, err)
			}
		}
	}
}

func TestAbandonedHistoryIsReportedAndKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(modeltest.Noon)) // until after the times of the records, so that backups can expire
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		u, ctx := w.Up[0], t.Context()
		shared := live(w, 0, 2)
		lost := live(w, 0, 5)
		content := w.At(lost.Seq)
		w.Send(0, false)
		revert(w, shared.Seq)
		kept := live(w, 0, 20)
		if err := u.Refresh(ctx); err != nil || u.Lacks() != lost.Sum {
			t.Errorf("the server lacks %x, want %x; %v", u.Lacks(), lost.Sum, err)
		}
		prevail(w)
		if got, err := u.Archive.LivingRival(ctx, u.Manifest(), kept.Pos()); got != nil || err != nil || u.Lacks() != 0 {
			t.Errorf("after the abandonment: got %v, %v, and the server lacks %x", got, err, u.Lacks())
		}
		for range 3 {
			live(w, 0, 5)
			w.NextBase(retention.Keep{Age: 24 * time.Hour})
		}
		if got := rivalOfNewest(w); got == nil || got.To != lost.Pos() {
			t.Errorf("got %v, want the history up to %v", got, lost.Pos())
		}
		wantPosition(w, lost.Pos(), content)
	})
}
