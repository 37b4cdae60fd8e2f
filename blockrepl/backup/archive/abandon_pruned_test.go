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
		if got, err := w.Up[0].Archive.HasAbandoned(w.T.Context(), w.Up[0].StoredManifest(), m, false); got != want || err != nil {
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
				if _, err := a.FindStray(ctx, w); !errors.Is(err, archive.ErrStrayEnd) {
					t.Errorf("the proof: got %v, want ErrStrayEnd", err)
				}
				prevail(w)
				if c.restarts == 0 { // no number has two checksums, so only a new epoch shows the fork
					w.Lead()
					prevail(w)
				}
				w.NextBase(retention.Keep{Age: time.Nanosecond})
				w.Newest()
				w.Check()
				wantAbandoned(w, true, pruned, end)
				unlisted := live(w, 0, 2) // as if the store had lost these records
				wantAbandoned(w, false, shared, kept, unlisted)
				w.Clock = end.Time + 1
				wantAbandoned(w, false, live(w, 0, 1))

				w.Clock = shared.Time // the clock was put back with the server
				live(w, 0, 1)
				w.Send(0, false)
				wantAbandoned(w, false, live(w, 0, 1))
				if c.lostRestarts > 0 {
					wantAbandoned(w, true, pruned)
				}
				pruned.EpochSum = 0 // as release 0.5.0 stores it
				for m, want := range map[writers.Moment]bool{pruned: true, shared: false, kept: false} {
					if got, err := a.HasAbandoned(ctx, w.Up[0].StoredManifest(), m, true); got != want || err != nil {
						t.Errorf("with heartbeats below it, number %d is abandoned: got %t, %v", m.Seq, got, err)
					}
				}
				// The store has lost whole epochs, whose counters the forgotten history has used too.
				wantAbandoned(w, false, shared, kept, live(w, 1, 1), live(w, 1, 1))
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
	if got, err := u.Archive.HasAbandoned(t.Context(), h, unlisted, false); got || err != nil {
		t.Errorf("a state of the present epoch is abandoned, or %v", err)
	}
	w.Send(0, false)
	if got := u.StoredManifest().Abandonments; len(got) != 1 || got.Has(first) {
		t.Errorf("got %v, want only the foreign position", got)
	}
}
