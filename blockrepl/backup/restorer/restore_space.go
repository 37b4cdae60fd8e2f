package restorer

import "context"

// Comes from: restore.go. Does: estimates the space that a restore needs. Goes to: its reservation.

// dataBytes estimates the data that the restore writes. If the operator has overridden the estimate, only the base
// counts, because the records after it may overwrite each other.
func (r *restoration) dataBytes(ctx context.Context) int64 {
	if r.plan.cost.Data > 0 {
		return r.plan.cost.Data
	}
	estimate := r.plan.DataBytes
	if r.ignoreSpace {
		estimate = r.plan.BaseBytes
	}
	bytes, err := estimate(ctx)
	if err != nil {
		bytes = r.plan.Base.Bytes() // the replay waits for the store, or reports its error
	}
	return min(bytes, r.report.VolumeBytes, max(r.plan.size, r.plan.Base.Size))
}
