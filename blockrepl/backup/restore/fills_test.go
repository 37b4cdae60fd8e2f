package restore_test

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// mark commits a mark, and returns its number.
func mark(w *modeltest.World, m writers.MarkPayload) record.Seq {
	w.Add(m.Record())
	w.CommitTo(w.Last().Seq)
	return w.Commit
}

// writeAs attaches a writer, commits three writes, and returns the number of the last.
func writeAs(w *modeltest.World, identity string) record.Seq {
	gen := mark(w, writers.MarkPayload{Identity: identity, Takeover: true})
	for i := range int64(3) {
		r := record.NewWrite(i*512, bytes.Repeat([]byte{byte(gen)}, 512))
		r.Attachment = uint64(gen)
		w.Add(r)
	}
	w.CommitTo(w.Last().Seq)
	return w.Commit
}

// baseOf040 stores a base of the present state, as release 0.4.0 would.
func baseOf040(w *modeltest.World) {
	w.T.Helper()
	w.Busy = 0
	w.Send(0, false)
	modeltest.PutBaseOfVersion1(w.T, w.Up[0].Archive, &archive.Base{BaseName: archive.BaseName{At: w.Last(), From: w.Last(), Time: w.Clock}}, w.Image)
}

// Bug: half a rollback was restored.
func TestPlanStopsBeforeARollbackInAnArchiveOf040(t *testing.T) {
	w := modeltest.NewWorld(t, 1, nil, storetest.NewMemoryStore())
	a, ctx := w.Up[0].Archive, t.Context()
	want := func(p *restore.Plan, err error) func(record.Seq) {
		return func(seq record.Seq) {
			t.Helper()
			if got := modeltest.Restored(t, p, err); !bytes.Equal(got, w.At(seq)) {
				t.Errorf("the plan ends at %d, and lacks the content of number %d", p.End.Seq, seq)
			}
		}
	}
	baseOf040(w)
	writeAs(w, "vm")
	began := mark(w, writers.MarkPayload{Detach: true, Command: new(writers.Rollback{Name: "undo", To: 1}.Begin())})
	half := writeAs(w, writers.RollbackIdentity)
	baseOf040(w)
	halfTime := time.Unix(0, w.Clock)
	writeAs(w, writers.RollbackIdentity) // the next master
	w.Send(0, false)
	want(restore.PlanNewest(ctx, a))(began)

	ended := mark(w, writers.MarkPayload{Detach: true, Command: new(writers.Rollback{Name: "undo"}.End())})
	w.Send(0, false)
	p, err := restore.PlanNewest(ctx, a)
	want(p, err)(ended)
	if fill, err := p.FillAtBase(ctx); err != nil || fill.Began != began {
		t.Errorf("the base lies in %+v, %v", fill, err)
	}
	want(restore.PlanAt(ctx, a, halfTime, halfTime.Add(time.Hour)))(began)
	for seq := began; seq <= ended; seq++ {
		p, err := restore.NewPlan(ctx, a, modeltest.Through(seq))
		if err != nil {
			t.Fatal(err)
		}
		if whole := seq == began || seq == ended; p.Reaches(seq) != whole || errors.Is(p.CheckNumber(seq), restore.ErrFilling) == whole {
			t.Errorf("number %d of the rollback %d..%d: reached %v, %v", seq, began, ended, p.Reaches(seq), p.CheckNumber(seq))
		}
	}
	want(restore.PlanSnapshot(ctx, a, archive.Snapshot{Name: "undo", Number: began, Time: time.Unix(0, w.Recs[began-1].Time)}))(began)
	if _, err := restore.PlanSnapshot(ctx, a, archive.Snapshot{Name: "mixed", Number: half, Time: time.Unix(0, w.Recs[half-1].Time)}); !errors.Is(err, restore.ErrFilling) {
		t.Errorf("a snapshot in the rollback: %v", err)
	}
}

func TestBaseWaitsForTheEndOfAFillAndTheListOmitsIt(t *testing.T) {
	w := modeltest.NewWorld(t, 1, nil, storetest.NewMemoryStore())
	baseOf040(w)
	first := w.Commit
	writeAs(w, "vm")
	var fills []writers.Span
	about := w.Up[0].About
	w.Up[0].About = func() archive.Manifest { h := about(); h.Fills = fills; return h }
	wantMoments := func(want ...record.Seq) {
		t.Helper()
		s, err := w.Up[0].Archive.Overview(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		list := s.Moments()
		for i, x := range list {
			if 2*len(list) != len(want) || x.First.Seq != want[2*i] || x.Last.Seq != want[2*i+1] {
				t.Fatalf("the list has %+v, want the ends %v", list, want)
			}
		}
		if len(list) == 0 {
			t.Fatal("the list is empty")
		}
	}
	w.StepBase()
	began := mark(w, writers.MarkPayload{Detach: true, Command: new(writers.Rollback{Name: "undo", To: 1}.Begin())})
	fills = []writers.Span{{Kind: writers.FillRollback, Began: began}}
	writeAs(w, writers.RollbackIdentity)
	w.Send(0, false)
	if _, _, err := w.Copying.Finish(t.Context(), retention.Keep{}); !errors.Is(err, archive.ErrEarly) {
		t.Fatalf("a base in the rollback: %v", err)
	}
	wantMoments(first, began)

	fills[0].Ended = mark(w, writers.MarkPayload{Detach: true, Command: new(writers.Rollback{Name: "undo"}.End())})
	last := writeAs(w, "vm")
	w.Send(0, false)
	if b, _, err := w.Copying.Finish(t.Context(), retention.Keep{}); err != nil || !b.Consistent {
		t.Fatalf("the base after the rollback: %+v, %v", b, err)
	}
	wantMoments(first, began, fills[0].Ended, last)
	w.Newest()
}
