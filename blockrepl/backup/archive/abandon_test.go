package archive_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// revert puts the server back to an earlier record. It forgets the later epochs, and so uses them again.
func revert(w *modeltest.World, to record.Seq) {
	w.Recs = w.Recs[:to]
	w.EpochStarts = slices.DeleteFunc(w.EpochStarts, func(e wire.EpochStart) bool { return e.First.Seq > to })
	w.Counter = w.Recs[to-1].Epoch.Counter
	w.Image, w.Commit = w.At(to), to
}

// prevail sends the records, and waits for the other history to be given up if it must.
func prevail(w *modeltest.World) {
	w.T.Helper()
	u := w.Up[0]
	if err := u.Refresh(w.T.Context()); err != nil {
		w.T.Fatal(err)
	}
	if end, _ := u.End(); u.Agrees() || end.Seq != 0 {
		w.T.Fatalf("the uploader vouches for the abandoned history, up to number %d", end.Seq)
	}
	if _, err := u.Send(w.T.Context()); err != nil {
		time.Sleep(archive.QuietFor)
	}
	w.Send(0, false)
}

func TestArchiveFollowsAServerThatWasPutBack(t *testing.T) {
	// The restarts in the abandoned history and in the new one, and the writes in the new one.
	for _, c := range [][3]int{{0, 0, 3}, {0, 0, 60}, {1, 1, 3}, {1, 1, 60}, {3, 1, 3}, {1, 2, 60}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
				w.Up[0].ChangesSince = w.ChangesSince
				shared := live(w, 0, 2)
				lost := live(w, c[0], 20)
				w.NextBase(retention.Keep{})
				revert(w, shared.Seq)
				kept := live(w, c[1], c[2])
				prevail(w)
				w.Newest()
				wantAbandoned(w, true, lost)
				wantAbandoned(w, false, shared, kept)
				live(w, 0, 30)
				w.First = w.Commit + 1 // a gap, so that neither the journal nor the archived records show the old positions
				w.NextBase(retention.Keep{})
				w.Newest()
				p, _ := restore.PlanNewest(t.Context(), w.Up[0].Archive)
				if continues, err := p.Continues(t.Context(), p.Manifest, archive.PositionOf(lost)); continues || err != nil {
					t.Errorf("the new base continues the abandoned state, or %v", err)
				}
			})
		})
	}
}

// keepsVersions is a store in which the manifest lags behind the log segments.
type keepsVersions struct{ objstore.Store }

func (keepsVersions) MayKeepVersions() bool { return true }

func TestServerThatWasPutBackWithItsMemoryNoticesTheLongerChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := modeltest.NewWorld(t, 5, nil, keepsVersions{storetest.NewMemoryStore()})
		w.Busy = 0
		w.Put(0, 1<<20)
		w.NextBase(retention.Keep{})
		saved := w.Commit
		w.Scatter(20, 1<<20)
		w.Send(1, false) // uploader 0 knows nothing of this
		longer := w.Last()
		revert(w, saved)
		w.Scatter(2, 1<<20)
		if _, err := w.Up[0].Send(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.Send(0, false)
		wantFork(w, w.Last(), longer)
		time.Sleep(archive.QuietFor)
		w.Send(0, false)
		wantFork(w)
		w.Newest()
	})
}

// A server of 0.5.0 has cut the archive, and listed nothing as abandoned.
func TestBaseWithAnotherChecksumIsNoParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		w.Up[0].ChangesSince = w.ChangesSince
		saved := w.Commit
		w.Scatter(5, 1<<20)
		w.NextBase(retention.Keep{})
		revert(w, saved)
		w.Scatter(20, 1<<20)
		prevail(w)
		w.Up[0].Manifest().Abandonments = nil
		if err := w.Up[0].Write(t.Context(), w.Up[0].Manifest()); err != nil {
			t.Fatal(err)
		}
		w.First = w.Commit
		w.NextBase(retention.Keep{})
		w.Newest()
	})
}

func TestAbandonedBaseDoesNotReplaceTheBaseOfASnapshot(t *testing.T) {
	for _, elsewhere := range []bool{false, true} {
		w, m := modeltest.FilledWorld(t, 5, 1<<20, false)
		p := &modeltest.Prunable{World: w, Memory: m.MemoryStore, Archive: w.Up[0].Archive}
		saved := w.Commit
		w.Scatter(2, 1<<20)
		w.NextBase(retention.Keep{})
		revert(w, saved)
		w.Lead()
		w.Scatter(5, 1<<20)
		s := archive.Snapshot{Name: "s", Number: w.Commit, Time: modeltest.Noon, Size: w.VolumeSize}
		w.Scatter(5, 1<<20)
		p.Describe(s)
		w.NextBase(retention.Keep{Age: time.Nanosecond, Elsewhere: elsewhere, Snapshots: []archive.Snapshot{s}})
		m.Age(3 * modeltest.OneDay)
		if r := p.Prune(!elsewhere); r.Err != nil {
			t.Fatal(r.Err)
		}
		p.WantRestorable(s.Number)
	}
}

func TestDeposedMasterNeverAbandonsItsSuccessorsRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		deposed := w.Commit
		w.Lead()
		w.Scatter(5, 1<<20)
		w.Send(0, false)
		revert(w, deposed)
		w.Add(record.NewZero(0, archive.BlockBytes)) // never committed
		for range 2 {
			if _, err := w.Up[0].Send(t.Context()); !errors.Is(err, archive.ErrNoMaster) {
				t.Fatalf("got %v, want ErrNoMaster", err)
			}
			time.Sleep(archive.QuietFor)
		}
	})
}

func TestFormatOfAbandonedPositions(t *testing.T) {
	const stored = `"abandoned":[{"number":7,"sum":"00000000000000ff","time":"2001-09-09T01:46:40Z"}]`
	var h archive.Manifest
	err := json.Unmarshal([]byte("{"+stored+"}"), &h)
	if again, _ := json.Marshal(h); err != nil || !h.Abandonments.Has(record.Pos{Seq: 7, Sum: 255}) || !bytes.Contains(again, []byte(stored)) {
		t.Errorf("got %s, %v", again, err)
	}
}

func TestLaterRecordsAreForgottenOnlyIfTheirMasterIsInSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		want := func(when string, inSync, want bool) {
			t.Helper()
			if _, got := w.Up[0].ForgottenEnd(func(record.ServerID) bool { return inSync }); got != want {
				t.Errorf("%s: got %t, want %t", when, got, want)
			}
		}
		saved := w.Commit
		w.Scatter(5, 1<<20)
		w.Send(0, false)
		want("with all records", true, false)
		revert(w, saved)
		want("beside a possible successor", false, false)
		want("with the last master in sync", true, true)
	})
}

// Bug: if no epoch showed the fork, a trimmed journal made the forgotten records pass for the volume's own.
func TestForkOutlastsTheTrimmingOfTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
		u, saved := w.Up[0], w.Commit
		w.Scatter(5, 1<<20)
		w.Send(0, false)
		forgotten := w.Last()
		revert(w, saved)
		w.Scatter(20, 1<<20)
		if _, err := u.Send(t.Context()); !isFork(err) {
			t.Fatalf("got %v, want a fork", err)
		}
		w.First = w.Commit
		if u.Disowned().Has(saved) || !u.Disowned().Has(saved+1) {
			t.Errorf("the uploader does not place the fork after number %d", saved)
		}
		prevail(w)
		if !u.StoredManifest().Abandonments.Has(forgotten) || u.Disowned().Has(forgotten.Seq) {
			t.Error("the forgotten records are not abandoned, or the fork has outlived them")
		}
		w.NextBase(retention.Keep{})
		w.Newest()
	})
}
