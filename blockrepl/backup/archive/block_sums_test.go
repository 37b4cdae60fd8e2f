package archive_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

func TestPruningDeletesOnlyTheChecksumsThatNoBaseNeeds(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 1, 1<<20, false)
	var counts []int
	for range 8 {
		for name, at := range m.Times {
			m.Times[name] = at.Add(-archive.SumsSettle)
		}
		w.Put(0, 1<<20)
		b := w.NextBase(retention.Keep{Age: 1})
		w.Put(0, archive.BlockBytes)
		m.Fetched = 0
		w.WantDiffering(b, w.Measure())
		list, err := objstore.ListObjects(t.Context(), m, w.Up[0].Archive.Dir(objstore.SumsDir))
		if counts = append(counts, len(list)); err != nil || m.Fetched >= 1<<20 {
			t.Fatalf("the comparison has read %d bytes, %v", m.Fetched, err)
		}
	}
	if counts[7] > counts[3] {
		t.Errorf("the objects with checksums keep growing: %v", counts)
	}
}
