package archive

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// mark commits a mark, and returns its number.
func (w *world) mark(m writers.MarkPayload) record.Seq {
	w.add(m.Record())
	w.commitTo(w.last().Seq)
	return w.commit
}

// writeAs attaches a writer, commits three writes, and returns the number of the last.
func (w *world) writeAs(identity string) record.Seq {
	gen := w.mark(writers.MarkPayload{Identity: identity, Takeover: true})
	for i := range int64(3) {
		r := record.NewWrite(i*512, bytes.Repeat([]byte{byte(gen)}, 512))
		r.Attachment = uint64(gen)
		w.add(r)
	}
	w.commitTo(w.last().Seq)
	return w.commit
}

// baseOf040 stores a base of the present state, as release 0.4.0 would.
func (w *world) baseOf040() {
	w.t.Helper()
	w.busy = 0
	w.send(0, false)
	a := w.up[0].Archive
	b, err := a.CopyChunks(w.t.Context(), w, CopyOptions{Version1: true})
	if err == nil {
		b.BaseName = BaseName{At: w.last(), From: w.last(), Time: w.clock}
		err = a.PutBase(w.t.Context(), b)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// Bug: half a rollback was restored.
func TestPlanStopsBeforeARollbackInAnArchiveOf040(t *testing.T) {
	w := newWorld(t, 1, nil, newMemoryStore())
	a, ctx := w.up[0].Archive, t.Context()
	want := func(p *Plan, err error) func(record.Seq) {
		return func(seq record.Seq) {
			t.Helper()
			if got := restored(t, p, err); !bytes.Equal(got, w.at(seq)) {
				t.Errorf("the plan ends at %d, and lacks the content of number %d", p.End.Seq, seq)
			}
		}
	}
	w.baseOf040()
	w.writeAs("vm")
	began := w.mark(writers.MarkPayload{Detach: true, Command: new(writers.Rollback{Name: "undo", To: 1}.Begin())})
	half := w.writeAs(writers.RollbackIdentity)
	w.baseOf040()
	halfTime := time.Unix(0, w.clock)
	w.writeAs(writers.RollbackIdentity) // the next master
	w.send(0, false)
	want(a.PlanNewest(ctx))(began)

	ended := w.mark(writers.MarkPayload{Detach: true, Command: new(writers.Rollback{Name: "undo"}.End())})
	w.send(0, false)
	p, err := a.PlanNewest(ctx)
	want(p, err)(ended)
	if fill, err := p.FillAtBase(ctx); err != nil || fill.Began != began {
		t.Errorf("the base lies in %+v, %v", fill, err)
	}
	want(a.PlanAt(ctx, halfTime, halfTime.Add(time.Hour)))(began)
	for seq := began; seq <= ended; seq++ {
		p, err := a.Plan(ctx, through(seq))
		if err != nil {
			t.Fatal(err)
		}
		if whole := seq == began || seq == ended; p.Reaches(seq) != whole || errors.Is(p.CheckNumber(seq), ErrFilling) == whole {
			t.Errorf("number %d of the rollback %d..%d: reached %v, %v", seq, began, ended, p.Reaches(seq), p.CheckNumber(seq))
		}
	}
	want(a.PlanSnapshot(ctx, Snapshot{Name: "undo", Number: began, Time: time.Unix(0, w.recs[began-1].Time)}))(began)
	if _, err := a.PlanSnapshot(ctx, Snapshot{Name: "mixed", Number: half, Time: time.Unix(0, w.recs[half-1].Time)}); !errors.Is(err, ErrFilling) {
		t.Errorf("a snapshot in the rollback: %v", err)
	}
}

func TestBaseWaitsForTheEndOfAFillAndTheListOmitsIt(t *testing.T) {
	w := newWorld(t, 1, nil, newMemoryStore())
	w.baseOf040()
	first := w.commit
	w.writeAs("vm")
	var fills []writers.Span
	about := w.up[0].About
	w.up[0].About = func() Manifest { h := about(); h.Fills = fills; return h }
	wantMoments := func(want ...record.Seq) {
		t.Helper()
		s, err := w.up[0].Archive.Overview(t.Context())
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
	w.base()
	began := w.mark(writers.MarkPayload{Detach: true, Command: new(writers.Rollback{Name: "undo", To: 1}.Begin())})
	fills = []writers.Span{{Kind: writers.FillRollback, Began: began}}
	w.writeAs(writers.RollbackIdentity)
	w.send(0, false)
	if _, _, err := w.copying.Finish(t.Context(), Keep{}); !errors.Is(err, ErrEarly) {
		t.Fatalf("a base in the rollback: %v", err)
	}
	wantMoments(first, began)

	fills[0].Ended = w.mark(writers.MarkPayload{Detach: true, Command: new(writers.Rollback{Name: "undo"}.End())})
	last := w.writeAs("vm")
	w.send(0, false)
	if b, _, err := w.copying.Finish(t.Context(), Keep{}); err != nil || !b.Consistent {
		t.Fatalf("the base after the rollback: %+v, %v", b, err)
	}
	wantMoments(first, began, fills[0].Ended, last)
	w.newest()
}
