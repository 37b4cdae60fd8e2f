package archive

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// revert puts the server back to an earlier record. It forgets the later epochs, and so uses them again.
func (w *world) revert(to record.Seq) {
	w.recs = w.recs[:to]
	w.epochs = slices.DeleteFunc(w.epochs, func(e wire.EpochStart) bool { return e.First.Seq > to })
	w.counter = w.recs[to-1].Epoch.Counter
	w.image, w.commit = w.at(to), to
}

// prevail sends the records, and waits for the other history to be given up if it must.
func (w *world) prevail() {
	w.t.Helper()
	u := w.up[0]
	if err := u.Refresh(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	if end, _ := u.End(); u.Agrees() || end.Seq != 0 {
		w.t.Fatalf("the uploader vouches for the abandoned history, up to number %d", end.Seq)
	}
	if _, err := u.Send(w.t.Context()); errors.Is(err, ErrNewer) {
		time.Sleep(newerFor)
	}
	w.send(0, false)
}

func TestArchiveFollowsAServerThatWasPutBack(t *testing.T) {
	// The restarts in the abandoned history and in the new one, and the writes in the new one.
	for _, c := range [][3]int{{0, 0, 3}, {0, 0, 60}, {1, 1, 3}, {1, 1, 60}, {3, 1, 3}, {1, 2, 60}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, _ := filledWorld(t, 5, 1<<20, false)
				w.up[0].ChangesSince = w.changesSince
				live := func(restarts, writes int) epochs.Position {
					for range restarts {
						w.lead()
					}
					w.scatter(writes, 1<<20)
					return epochs.Locate(w.epochs, w.last())
				}
				shared := live(0, 2)
				lost := live(c[0], 20)
				w.nextBase(Keep{})
				w.revert(shared.Seq)
				kept := live(c[1], c[2])
				w.prevail()
				w.newest()
				for at, want := range map[epochs.Position]bool{shared: false, lost: true, kept: false} {
					if got, err := w.up[0].Archive.HasAbandoned(t.Context(), w.up[0].stored, at); got != want || err != nil {
						t.Errorf("HasAbandoned(%v) = %t, %v", at, got, err)
					}
				}
				live(0, 30)
				w.first = w.commit + 1 // a gap, so that neither the journal nor the archived records show the old positions
				w.nextBase(Keep{})
				w.newest()
				p, _ := w.up[0].Archive.PlanNewest(t.Context())
				if continues, err := p.Continues(t.Context(), p.Manifest, lost); continues || err != nil {
					t.Errorf("the new base continues the abandoned state, or %v", err)
				}
			})
		})
	}
}

// keepsVersions is a store in which the manifest lags behind the log segments.
type keepsVersions struct{ Store }

func (keepsVersions) MayKeepVersions() bool { return true }

func TestServerThatWasPutBackWithItsMemoryNoticesTheLongerChain(t *testing.T) {
	w := newWorld(t, 5, nil, keepsVersions{newMemoryStore()})
	w.busy = 0
	w.put(0, 1<<20)
	w.nextBase(Keep{})
	saved := w.commit
	w.scatter(20, 1<<20)
	w.send(1, false) // uploader 0 knows nothing of this
	w.revert(saved)
	w.scatter(2, 1<<20)
	if _, err := w.up[0].Send(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.send(0, false)
	w.newest()
}

// A server of 0.5.0 has cut the archive, and listed nothing as abandoned.
func TestBaseWithAnotherChecksumIsNoParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := filledWorld(t, 5, 1<<20, false)
		w.up[0].ChangesSince = w.changesSince
		saved := w.commit
		w.scatter(5, 1<<20)
		w.nextBase(Keep{})
		w.revert(saved)
		w.scatter(20, 1<<20)
		w.prevail()
		w.up[0].manifest.Abandonments = nil
		if err := w.up[0].write(t.Context(), w.up[0].manifest); err != nil {
			t.Fatal(err)
		}
		w.first = w.commit
		w.nextBase(Keep{})
		w.newest()
	})
}

func TestAbandonedBaseDoesNotReplaceTheBaseOfASnapshot(t *testing.T) {
	for _, elsewhere := range []bool{false, true} {
		w, m := filledWorld(t, 5, 1<<20, false)
		p := &prunable{world: w, m: m.memoryStore, a: w.up[0].Archive}
		saved := w.commit
		w.scatter(2, 1<<20)
		w.nextBase(Keep{})
		w.revert(saved)
		w.lead()
		w.scatter(5, 1<<20)
		s := Snapshot{Name: "s", Number: w.commit, Time: noon, Size: w.size}
		w.scatter(5, 1<<20)
		p.describe(s)
		w.nextBase(Keep{Age: time.Nanosecond, Elsewhere: elsewhere, Snapshots: []Snapshot{s}})
		m.age(3 * oneDay)
		if r := p.prune(!elsewhere); r.Err != nil {
			t.Fatal(r.Err)
		}
		p.wantRestorable(s.Number)
	}
}

func TestDeposedMasterNeverAbandonsItsSuccessorsRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := filledWorld(t, 5, 1<<20, false)
		deposed := w.commit
		w.lead()
		w.scatter(5, 1<<20)
		w.send(0, false)
		w.revert(deposed)
		w.add(record.NewZero(0, blockBytes)) // never committed
		for range 2 {
			if _, err := w.up[0].Send(t.Context()); !errors.Is(err, ErrNewer) {
				t.Fatalf("got %v, want ErrNewer", err)
			}
			time.Sleep(newerFor)
		}
	})
}

func TestFormatOfAbandonedPositions(t *testing.T) {
	const stored = `"abandoned":[{"number":7,"sum":"00000000000000ff","time":"2001-09-09T01:46:40Z"}]`
	var h Manifest
	err := json.Unmarshal([]byte("{"+stored+"}"), &h)
	if again, _ := json.Marshal(h); err != nil || !h.Abandonments.Has(record.Pos{Seq: 7, Sum: 255}) || !bytes.Contains(again, []byte(stored)) {
		t.Errorf("got %s, %v", again, err)
	}
}
