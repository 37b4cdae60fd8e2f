package daemon

import (
	"math"
	"runtime/debug"
	"testing"
)

func TestHeapLimitFollowsTheLiveHeap(t *testing.T) {
	for _, c := range []struct {
		live, stacks uint64
		want         int64
	}{
		{0, 0, heapFloor},
		{110 << 20, 0, heapFloor},
		{110 << 20, 42 << 20, heapFloor + 42<<20},
		{320 << 20, 0, 384 << 20},
		{320 << 20, 42 << 20, 426 << 20},
		{8 << 30, 0, 9<<30 + 24<<20},
	} {
		if got := heapLimit(c.live, c.stacks); got != c.want {
			t.Errorf("limit for %d MiB alive is %d MiB, want %d", c.live>>20, got>>20, c.want>>20)
		}
	}
}

func TestHeapIsLimitedWhileAServerRuns(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	stop := boundHeap()
	stop()
	if got := debug.SetMemoryLimit(-1); got != math.MaxInt64 {
		t.Errorf("limit after the end is %d", got)
	}
	t.Setenv("GOMEMLIMIT", "1GiB")
	stop = boundHeap()
	defer stop()
	if got := debug.SetMemoryLimit(-1); got != math.MaxInt64 {
		t.Errorf("limit is %d although the operator gave one", got)
	}
}
