package restore_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// gapWorld returns an archive with records and bases on both sides of a gap.
func gapWorld(t *testing.T) (w *modeltest.World, before, after record.Seq) {
	w = modeltest.NewWorld(t, 1, nil, storetest.NewMemoryStore())
	w.Busy = 0
	w.Writes(10)
	w.Send(0, false)
	w.StepBase()
	w.StepBase()
	w.Writes(10)
	w.Send(0, false)
	w.Writes(10)
	w.First = w.Commit + 1
	w.Writes(10)
	w.Send(0, false)
	w.StepBase()
	w.StepBase()
	w.Writes(10)
	w.Send(0, false)
	spans := w.Spans()
	if len(spans) != 2 {
		t.Fatalf("spans %v, want two", spans)
	}
	return w, spans[0][1], spans[1][0]
}

// A number or time within a gap is refused, and the suggested alternatives are restorable.
func TestMomentInAGapIsRefused(t *testing.T) {
	w, before, after := gapWorld(t)
	a := w.Up[0].Archive
	for n := before; n <= after; n++ {
		time := w.Recs[n-1].Time
		for how, until := range map[string]restore.Until{
			"number": func(seq record.Seq, _ int64) bool { return seq <= n },
			"time":   func(_ record.Seq, at int64) bool { return at <= time },
		} {
			p, err := restore.NewPlan(t.Context(), a, until)
			if n == before || n == after {
				if err != nil {
					t.Errorf("%s of %d, beside the gap: %v", how, n, err)
				} else if at, err := p.Restore(t.Context(), new(modeltest.Memory), func(int) {}); err != nil || at.Seq != n {
					t.Errorf("%s of %d, beside the gap: restored %d, %v", how, n, at.Seq, err)
				}
				continue
			}
			if !errors.Is(err, restore.ErrGap) || !strings.Contains(err.Error(), fmt.Sprintf("--at %d ", before)) || !strings.Contains(err.Error(), fmt.Sprintf("--at %d ", after)) {
				t.Errorf("%s of %d, in the gap: %v; want a refusal that names %d and %d", how, n, err, before, after)
			}
		}
	}
}

// The error for a damaged part names the last moment that does not need it.
func TestDamagedRecordsNameTheMomentBefore(t *testing.T) {
	w, _, after := gapWorld(t)
	a := w.Up[0].Archive
	segments, err := a.Segments(t.Context(), after)
	if err != nil || len(segments) == 0 {
		t.Fatal(segments, err)
	}
	last := segments[len(segments)-1]
	if err := w.Store.Put(t.Context(), objstore.Join(a.Dir(objstore.SegmentsDir), last.ObjectName()), []byte("nonsense"), false); err != nil {
		t.Fatal(err)
	}
	restoreIt := func(upto record.Seq) (archive.TimedPos, error) {
		p, err := restore.NewPlan(t.Context(), a, func(seq record.Seq, _ int64) bool { return seq <= upto })
		if err != nil {
			return archive.TimedPos{}, err
		}
		return p.Restore(t.Context(), new(modeltest.Memory), func(int) {})
	}
	if _, err := restoreIt(math.MaxUint64); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("--at %d ", last.From.Seq)) {
		t.Errorf("the newest records are damaged: %v; want that it names %d", err, last.From.Seq)
	}
	if at, err := restoreIt(last.From.Seq); err != nil || at.Seq != last.From.Seq {
		t.Errorf("what was named: %v, %v", at, err)
	}
}

// A slow sender's part lands after another server has declared a gap. The sender reports it as archived, so it
// must be restorable.
func TestSegmentInsideAGapIsRestorable(t *testing.T) {
	w, _, _ := gapWorld(t)
	a, end := w.Up[0].Archive, w.Spans()[0][1]
	if _, err := a.PutRecords(t.Context(), w.Recs[end-1].Pos(), w.Recs[end:end+1]); err != nil {
		t.Fatal(err)
	}
	if got := w.Spans()[0][1]; got <= end {
		t.Errorf("the first span ends at %d, want %d", got, end+1)
	}
	w.Check()
}
