package archive

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the first base of an activated standby, and a failback, in which the former source follows that standby.
// Does: names the blocks in which the two volumes may differ, from the records of changes of both. Goes to: restore/patch.go,
// which then reads no other blocks.

// departureMax bounds the extents of a Departure, because every later base repeats them. Beyond it, neighbouring
// extents are merged, and the gaps between them count as changed.
const departureMax = 1024

// Departure says that a layer and those below it equal the state of another volume after record Number, except in the
// extents Changed. The other volume is the former source of an activated standby.
type Departure struct {
	Volume record.VolumeID `json:"volume"`
	Epoch  record.Epoch    `json:"epoch"`
	Number record.Seq      `json:"number"`
	// Sum and EpochSum complete the position of that record (epochs.Position). Servers before 0.6.0 did not write them.
	Sum      uint64 `json:"sum,omitempty,string"`
	EpochSum uint64 `json:"epoch_sum,omitempty,string"`
	// Changed lists the start and the end of each extent, ascending.
	Changed [][2]int64 `json:"changed,omitempty"`
}

// Activation describes the moment at which a standby stopped following.
type Activation struct {
	Departure            // the source volume's state at the activation, without Changed
	Since     record.Seq // the standby's own record number at the activation
	Changes   Changes    // the extents that the standby has changed since, ascending
}

// departure returns the Departure to store in the new base, or nil. Only the first base after a standby's activation
// gets one.
func (c *Copy) departure(ctx context.Context) *Departure {
	if c.u.Activation == nil {
		return nil
	}
	a := c.u.Activation()
	if a == nil || c.from.Seq < a.Since || slices.ContainsFunc(c.bases, func(b BaseName) bool { return b.From.Seq >= a.Since }) {
		return nil
	}
	var list coarseList
	if !a.Changes(ctx, list.add) {
		return nil
	}
	a.Departure.Changed = list.extents
	return &a.Departure
}

// coarseList covers ascending extents with at most departureMax extents, by merging close neighbours.
type coarseList struct {
	extents [][2]int64
	gap     int64 // extents at most this far apart are merged
}

func (l *coarseList) add(x record.Extent) {
	if last := len(l.extents) - 1; last >= 0 && x.Lo-l.extents[last][1] <= l.gap {
		l.extents[last][1] = x.Hi
		return
	}
	l.extents = append(l.extents, [2]int64{x.Lo, x.Hi})
	if len(l.extents) > departureMax {
		finer := l.extents
		l.extents = nil
		l.gap = max(2*l.gap, BlockBytes)
		for _, e := range finer {
			l.add(record.Extent{Lo: e[0], Hi: e[1]})
		}
	}
}
