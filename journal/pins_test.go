package journal

import (
	"os"
	"sync/atomic"
	"testing"
)

func TestPinsOfManyJournalsShareOneBound(t *testing.T) {
	var all atomic.Int64
	journals := make([]pins, 2*pinsShares)
	for range 2 { // the second round needs the descriptors that the first has returned
		open := 0
		for i := range journals {
			journals[i] = pins{limit: 1, all: &all, files: map[string]*os.File{}}
			journals[i].add("1.sst", t.TempDir())
			open += len(journals[i].files)
		}
		if open != pinsShares {
			t.Errorf("%d files are pinned, want %d", open, pinsShares)
		}
		for i := range journals {
			journals[i].close()
		}
	}
}
