package space

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Bug: a disk counted as full although most of its used space was only set aside by XFS.
func TestLowDiskIsAskedForWhatItHasSetAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		free := int64(900 * mib)
		d := &disk{still: image.SpaceNeed{Left: 1 << 40}}
		w, _ := watched(&free, d)
		var asked atomic.Int64
		answers := make(chan struct{})
		w.Release = func(string) {
			asked.Add(1)
			<-answers
		}
		want := func(when string, checks int, calls int64) {
			t.Helper()
			for range checks {
				w.Check()
				synctest.Wait()
			}
			if got := asked.Swap(0); got != calls || d.reported[len(d.reported)-1].Disk.Short() {
				t.Errorf("%s: %d requests, want %d before the disk is full", when, got, calls)
			}
		}
		want("with ample space", releaseChecks, 0)
		free = 400 * mib
		want("while the disk hangs", 3*releaseChecks, 1)
		close(answers)
		synctest.Wait()
		want("once it answers", 3*releaseChecks, 3)
	})
}
