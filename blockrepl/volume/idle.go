package volume

import (
	"cmp"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: each volume's loop, when the volume becomes quiescent (idle) or active again (replica/quiesce.go). Does:
// lengthens the pauses in the housekeeping of quiescent volumes, in proportion to the number of volumes. Goes to:
// sweep.go, and the jobs that call MarkIdle.

// awake counts a server's volumes that are running and not quiescent.
type awake struct {
	mu sync.Mutex // also orders the calls of Runner.SetIdleFactor
	n  int
}

// idleFactor returns the factor by which the pauses between the housekeeping runs of quiescent volumes are lengthened. It
// grows with the number of volumes, and is 1 for a few.
func (h *Host) idleFactor() int {
	return 1 + max(0, len(h.All())-1)/cmp.Or(h.QuiescentSweeps, quiescentSweeps)
}

// maySweepLate reports whether the volume's next sweep (its periodic housekeeping) may be delayed: the server has many
// volumes, this one is quiescent, and no work waits for a retry.
func (v *Volume) maySweepLate() bool {
	return v.host.idleFactor() > 1 && !v.awake.Load() && v.file.missing.Load() == nil && v.PendingRollback() == nil && !v.Scrubber.HasChores()
}

// SweepSoon makes the quiescent volumes whose sweeps are delayed run a sweep now, so that they apply a new setting.
func (h *Host) SweepSoon() {
	for _, v := range h.All() {
		if v.maySweepLate() {
			clock.Signal(v.woken)
		}
	}
}

// setAwake records whether the volume is active or quiescent. The server's idle jobs slow down while all volumes are
// quiescent. Only the volume's loop calls it.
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
		if h.idleFactor() > 1 {
			clock.Signal(v.woken)
		}
		return
	}
	h.awake.n--
	if h.awake.n == 0 {
		h.Jobs.SetIdleFactor(h.idleFactor())
	}
}
