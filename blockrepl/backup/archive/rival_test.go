package archive_test

import (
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
	rival, err := p.Rival(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	return rival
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
		vouched := w.Recs[w.Commit-1].Pos()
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
		for at, want := range map[record.Pos]bool{vouched: true, w.Recs[shared-1].Pos(): false} {
			if got, err := a.LivingRival(ctx, w.Up[0].Manifest(), at); (got != nil) != want || err != nil {
				t.Errorf("%d writes, at %v: got %v, %v", writes, at, got, err)
			}
		}
	}
}

func TestAbandonedHistoryIsReportedAndKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		u, ctx := w.Up[0], t.Context()
		shared := live(w, 0, 2)
		lost := live(w, 0, 5)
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
	})
}
