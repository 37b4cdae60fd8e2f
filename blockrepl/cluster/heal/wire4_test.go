package heal

import (
	"context"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// restoredStage has a volume that was removed (change 1) and restored (change 2).
type restoredStage struct {
	*stage
	evicted bool
}

func (s *restoredStage) Entry(record.VolumeID) (datadir.Entry, bool) {
	return datadir.Entry{Change: 2}, true
}

func (s *restoredStage) Evict(context.Context, Volume) error {
	s.evicted = true
	return nil
}

func TestReportOfARemovalCostsNoRestoredOrForkedCopy(t *testing.T) {
	for name, c := range map[string]struct {
		change uint64
		forks  []roster.Fork
		want   bool
	}{
		"removed again":             {3, nil, true},
		"it missed the restore":     {1, nil, false},
		"this copy continued alone": {3, []roster.Fork{{ID: 7}}, false},
	} {
		s := &restoredStage{stage: newStage(t)}
		s.h.Host, s.status.Config.Forks, s.reply.Removed = s, c.forks, map[record.VolumeID]uint64{s.ID(): c.change}
		if s.h.confirmReplaced(t.Context(), observe(t.Context(), s.Volumes())); s.evicted != c.want {
			t.Errorf("%s: set aside: %v, want %v", name, s.evicted, c.want)
		}
	}
}
