package restorejob

import (
	"cmp"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: plan.go, which has checked the space for each volume by itself. Does: adds the volumes up. Goes to: the
// notes of the report.

// noteSpace adds a warning to each new volume that may not fit in the space that the volumes before it leave. It
// refuses no volume, because the estimates may be too high, and each volume is checked again when it is created.
func (p *plan) noteSpace() {
	capacity := p.status.Capacity
	if capacity == nil || len(capacity.Uncounted) > 0 || p.request.IgnoreSpace {
		return
	}
	holders := len(runningHolders(p.status))
	need := int64(0)
	for _, at := range p.pending() {
		if !at.isNew || at.way != wayCreate {
			continue
		}
		need += (at.plan.DataBytes + at.snapshots().Bytes) * int64(at.copies(holders))
		if need > capacity.FreeBytes {
			at.note(fmt.Sprintf("the volume may not fit: with the volumes before it, the copies need about %s, and the cluster has %s free",
				units.Bytes(need), units.Bytes(capacity.FreeBytes)))
		}
	}
}

// copies returns how many copies the restored volume gets. holders is the number of servers that can hold a copy.
func (at *attempt) copies(holders int) int {
	var q client.CreateRequest
	option.Fill(&q, at.options)
	return cmp.Or(len(q.Servers), q.Copies, min(3, holders))
}
