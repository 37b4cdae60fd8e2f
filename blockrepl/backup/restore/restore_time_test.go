package restore_test

import (
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/core/stamps"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a base or a part that a wrong clock had dated made a restore to a time succeed with another state.
func TestRestoreToATimeIsRightOrRefused(t *testing.T) {
	for _, wrong := range []time.Duration{0, -2 * time.Hour, 2 * time.Hour, 40 * 24 * time.Hour} {
		for _, endsSegment := range []bool{false, true} {
			w := modeltest.NewWorld(t, 1, nil, storetest.NewMemoryStore())
			w.Busy = 0
			times := map[record.Seq]int64{} // the true ones
			write := func(off time.Duration) {
				for range 3 {
					w.Clock += int64(time.Minute + off)
					w.Add(record.NewZero(0, 512))
					w.Clock -= int64(off)
					times[w.Last().Seq] = w.Clock
				}
				w.CommitTo(w.Last().Seq)
			}
			w.Send(0, false)
			w.StepBase()
			w.StepBase()
			write(0)
			w.Send(0, false)
			if write(wrong); endsSegment {
				w.Send(0, false)
				w.StepBase()
				w.StepBase()
			}
			for range 3 {
				write(0)
				w.Send(0, false)
			}
			restored := 0
			for want, ns := range times {
				p, err := restore.PlanAt(t.Context(), w.Up[0].Archive, time.Unix(0, ns+1), time.Unix(0, w.Clock).Add(3*time.Hour))
				var got archive.TimedPos
				if err == nil {
					got, err = p.Restore(t.Context(), new(modeltest.Memory), func(int) {})
				}
				if err == nil && got.Seq == want {
					restored++
				} else if wrong == 0 || !errors.Is(err, stamps.ErrOutOfOrder) {
					t.Errorf("a clock was off by %v: the time of number %d restores %d, %v", wrong, want, got.Seq, err)
				}
			}
			if restored == 0 {
				t.Errorf("a clock was off by %v: every time is refused", wrong)
			}
		}
	}
}

func TestRestoreToATimeInAGapIsRefused(t *testing.T) {
	w, before, after := gapWorld(t)
	for n := before; n <= after; n++ {
		_, err := restore.PlanAt(t.Context(), w.Up[0].Archive, time.Unix(0, w.Recs[n-1].Time), time.Unix(0, w.Clock).Add(time.Hour))
		if inside := n > before && n < after; inside != errors.Is(err, restore.ErrGap) || !inside && err != nil {
			t.Errorf("the time of number %d, with a gap from %d to %d: %v", n, before, after, err)
		}
	}
}
