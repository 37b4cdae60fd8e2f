package daemon

import (
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// A busy server has 110 to 240 MiB of live Go memory: recent records, journal batches, requests, and usually
// two 64 MiB memtables, which are on the Go heap without cgo. By default garbage doubles that, or more after
// a burst of large requests, so a soft limit makes the collector run more often above heapFloor. A floor of
// 208 MiB costs a sixth of the small-write throughput.
const (
	heapFloor = 320 << 20 // bytes
	heapEvery = time.Second
)

// heapLimit returns the memory limit for the given live heap and goroutine stacks. It leaves headroom for
// garbage, or the collector would run constantly. Stacks count against the limit too: 1,000 volumes have 40
// MiB of them, and ignoring that cost half the CPU during startup.
func heapLimit(live, stacks uint64) int64 {
	return max(heapFloor, int64(live+live/8+24<<20)) + int64(stacks)
}

// boundHeap adjusts the limit until stop is called. It does nothing if the operator set GOMEMLIMIT.
func boundHeap() (stop func()) {
	if os.Getenv("GOMEMLIMIT") != "" || debug.SetMemoryLimit(-1) != math.MaxInt64 {
		return func() {}
	}
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		t := time.NewTicker(heapEvery)
		defer t.Stop()
		used := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
		for set := int64(0); ; {
			metrics.Read(used)
			// Round the limit, because every change stops the world.
			if limit := heapLimit(used[0].Value.Uint64(), used[1].Value.Uint64()) &^ (8<<20 - 1); limit != set {
				debug.SetMemoryLimit(limit)
				set = limit
			}
			select {
			case <-quit:
				debug.SetMemoryLimit(math.MaxInt64)
				return
			case <-t.C:
			}
		}
	}()
	return func() {
		close(quit)
		<-done
	}
}
