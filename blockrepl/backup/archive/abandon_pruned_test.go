package archive_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// live restarts the server, writes, and returns the state that a standby would reach.
func live(w *modeltest.World, restarts, writes int) writers.Moment {
	for range restarts {
		w.Lead()
	}
	w.Scatter(writes, 1<<20)
	at := epochs.Locate(w.EpochStarts, w.Last())
	return writers.Moment{Seq: at.Seq, Sum: at.Sum, Epoch: at.Epoch, EpochSum: at.EpochSum, Time: w.Clock}
}

func wantAbandoned(w *modeltest.World, want bool, states ...writers.Moment) {
	w.T.Helper()
	for _, m := range states {
		if got, err := w.Up[0].Archive.HasAbandoned(w.T.Context(), w.Up[0].StoredManifest(), m); got != want || err != nil {
			w.T.Errorf("number %d is abandoned: got %t, %v; want %t", m.Seq, got, err, want)
		}
	}
}

func TestArchiveFollowsAServerThatWasPutBackBeforeItsOldestRecord(t *testing.T) {
	for _, c := range []struct {
		lostRestarts, restarts int
		trimmed                bool
	}{{0, 0, false}, {0, 0, true}, {0, 1, true}, {1, 1, true}, {3, 1, false}, {3, 1, true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(modeltest.Noon)) // until after the times of the records
				w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
				ctx, a := t.Context(), w.Up[0].Archive
				w.Up[0].ChangesSince = w.ChangesSince
				shared := live(w, 0, 2)
				pruned := live(w, c.lostRestarts, 20)
				for range 3 {
					live(w, 0, 5)
					w.NextBase(retention.Keep{Age: time.Nanosecond})
				}
				end := live(w, 0, 5)
				w.Send(0, false)
				if left, err := a.Segments(ctx, 0); err != nil || left[0].From.Seq <= pruned.Seq {
					t.Fatalf("the pruning has left %v, %v", left, err)
				}
				revert(w, shared.Seq)
				kept := live(w, c.restarts, 3)
				if c.trimmed {
					w.First = shared.Seq
				}
				if outside, err := a.EndsOutside(ctx, w); !outside {
					t.Errorf("`backup wait` accepts the forgotten history, or %v", err)
				}
				prevail(w)
				if c.restarts == 0 { // no number has two checksums, so only a new epoch shows the fork
					w.Lead()
					prevail(w)
				}
				w.NextBase(retention.Keep{Age: time.Nanosecond})
				w.Newest()
				w.Check()
				wantAbandoned(w, true, end)
				wantAbandoned(w, false, shared, kept)
				if c.lostRestarts > 0 {
					wantAbandoned(w, true, pruned)
				}
				// The store may have lost these records, and then the standby has their last copy.
				for _, unlisted := range []writers.Moment{live(w, 0, 2), live(w, 1, 1)} {
					if got, err := a.HasAbandoned(ctx, w.Up[0].StoredManifest(), unlisted); got || !errors.Is(err, archive.ErrUnplaced) {
						t.Errorf("number %d is abandoned: got %t, %v; want ErrUnplaced", unlisted.Seq, got, err)
					}
				}
			})
		})
	}
}

// The other side of a split brain may have listed an epoch whose first record the journal no longer has.
func TestOwnEpochIsNeverAbandoned(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
	u := w.Up[0]
	live(w, 1, 3)
	w.Send(0, false)
	w.First = w.Commit
	first := w.EpochStarts[len(w.EpochStarts)-1].First
	unlisted := live(w, 0, 2)
	h := u.Manifest()
	h.Abandonments = archive.Abandonments{{Pos: first}, {Pos: record.Pos{Seq: unlisted.Seq + 9, Sum: 1}}}
	if got, err := u.Archive.HasAbandoned(t.Context(), h, unlisted); got {
		t.Errorf("a state of the present epoch is abandoned, with %v", err)
	}
	w.Send(0, false)
	if got := u.StoredManifest().Abandonments; len(got) != 1 || got.Has(first) {
		t.Errorf("got %v, want only the foreign position", got)
	}
}
