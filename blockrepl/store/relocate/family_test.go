package relocate

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: each clone was charged in full, so a template and its clones did not fit on a larger disk.
func TestClonesFollowEachOtherAndAreChargedOnce(t *testing.T) {
	inHost(t, "old plain new", []int64{60, 60, 60}, func(h *host) {
		h.disks[1].FreeBytes = 50
		plan := func(reflinking ...string) []Status {
			for i := range h.copies {
				h.copies[i].Family = Family{ID: record.VolumeID{9}, Shared: 0.9, On: []string{"old"}, Reflinking: reflinking}
			}
			return Plan(h.Reservations.Forecast(record.VolumeID{}), h.copies, nil)
		}
		if plan("old")[1].Obstacle == "" {
			t.Error("clones fit on a disk where they cannot share")
		}
		for _, st := range plan("old", "new") {
			if st.To != "new" {
				t.Errorf("the plan has %+v", st)
			}
		}
		h.Round(t.Context(), 3)
		time.Sleep(patience / 2)
		running := 0
		for _, st := range h.Moves() {
			if st.Running {
				running++
			}
			if st.To != "new" || st.Obstacle != "" {
				t.Errorf("the mover has %+v", st)
			}
		}
		if running != 1 {
			t.Errorf("%d copies of one family move at once", running)
		}
	})
}
