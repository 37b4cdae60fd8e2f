package volume

import (
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// hungFiles is a file system that reports its free space only after its repair.
type hungFiles struct {
	datadir.Files
	repaired chan struct{}
}

func (f hungFiles) Free(string) (int64, error) {
	<-f.repaired
	return 7, nil
}

// Bug: one hung file system stopped the check that grants all volumes the space for their writes.
func TestSpaceCheckLeavesAHungFileSystemOut(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		files := hungFiles{repaired: make(chan struct{})}
		h := &Host{Config: Config{DataDir: "/data", Files: files}}
		h.Disks = new(disks.Set)
		if _, err := h.FreeAt(dir); err == nil || h.fileSystemOf(dir) != dir {
			t.Errorf("got %v and %q, want neither the space nor the device", err, h.fileSystemOf(dir))
		}
		close(files.repaired)
		synctest.Wait()
		if free, err := h.FreeAt(dir); free != 7 || h.fileSystemOf(dir) == dir {
			t.Errorf("after the repair: got %d, %v and %q, want 7 and the device", free, err, h.fileSystemOf(dir))
		}
	})
}

// lateFiles is a file system that waits for each value of its free space.
type lateFiles struct {
	datadir.Files
	free chan int64
}

func (f lateFiles) Free(string) (int64, error) { return <-f.free, nil }

// Bug: the space of a slow file system was unknown, so a full one admitted all writes, and was said to have space again.
func TestSlowFileSystemKeepsItsLastFreeSpace(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		files := lateFiles{free: make(chan int64, 1)}
		h := &Host{Config: Config{DataDir: "/data", Files: files}}
		h.Disks = new(disks.Set)
		device := h.fileSystemOf(dir)
		for _, want := range []int64{7, 9} { // the first answer is in time, and the second is late
			files.free <- want
			synctest.Wait()
			for range 2 {
				if free, err := h.FreeAt(dir); free != want || err != nil || h.fileSystemOf(dir) != device {
					t.Errorf("got %d, %v and %q, want %d and %q", free, err, h.fileSystemOf(dir), want, device)
				}
			}
		}
		close(files.free)
	})
}
