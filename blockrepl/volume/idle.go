package volume

import (
	"cmp"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: each volume's loop, when a rest begins or ends (replica/quiesce.go). Does: spreads the housekeeping of
// resting volumes over more time, the more volumes there are. Goes to: sweep.go, and the jobs that doze.

// awake counts a server's volumes that are running and not resting.
type awake struct {
	mu sync.Mutex // also orders the calls of Runner.SetIdleFactor
	n  int
}

// stride returns the factor by which a rest lengthens the pauses of housekeeping. It is 1 for a few volumes.
func (h *Host) stride() int {
	return 1 + max(0, len(h.All())-1)/cmp.Or(h.QuiescentSweeps, quiescentSweeps)
}

// maySweepLate reports whether the next sweep may come late: the volume rests among many, and no work waits for a retry.
func (v *Volume) maySweepLate() bool {
	return v.host.stride() > 1 && !v.awake.Load() && v.file.missing.Load() == nil && v.PendingRollback() == nil && !v.Scrubber.HasChores()
}

// SweepSoon sweeps the volumes that doze, so that they apply a new setting.
func (h *Host) SweepSoon() {
	for _, v := range h.All() {
		if v.maySweepLate() {
			clock.Signal(v.woken)
		}
	}
}

// setAwake records whether the volume is awake. Only its loop calls it.
func (v *Volume) setAwake(awake bool) {
	if v.awake.Load() == awake {
		return
	}
	v.awake.Store(awake)
	h := v.host
	h.awake.mu.Lock()
	defer h.awake.mu.Unlock()
	if awake {
		h.awake.n++
		h.Jobs.SetIdleFactor(1)
		if h.stride() > 1 {
			clock.Signal(v.woken)
		}
		return
	}
	h.awake.n--
	if h.awake.n == 0 {
		h.Jobs.SetIdleFactor(h.stride())
	}
}
