package daemon

import (
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"strings"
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

// askedForHugePages reports whether the kernel has noted the advice for an address of this process.
func askedForHugePages(t *testing.T, addr uintptr) bool {
	t.Helper()
	maps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	inside := false
	for line := range strings.Lines(string(maps)) {
		var lo, hi uintptr
		if n, _ := fmt.Sscanf(line, "%x-%x ", &lo, &hi); n == 2 {
			inside = lo <= addr && addr < hi
		} else if inside && strings.HasPrefix(line, "VmFlags:") {
			return slices.Contains(strings.Fields(line), "hg")
		}
	}
	t.Fatalf("address %#x is not mapped", addr)
	return false
}

func TestOnlyABusyServerAsksForHugePages(t *testing.T) {
	if _, err := os.Stat("/sys/kernel/mm/transparent_hugepage/enabled"); err != nil {
		return // this kernel has none, and ignores the advice
	}
	var pages hugePages
	if pages.follow(heapBusy - 1); pages.start != 0 {
		t.Fatal("an idle server grew its heap")
	}
	for _, live := range []uint64{heapBusy, 0} {
		pages.follow(live)
		if got, want := askedForHugePages(t, pages.start+heapFloor/2), live > 0; got != want {
			t.Errorf("huge pages with %d MiB alive: got %t, want %t", live>>20, got, want)
		}
	}
}
