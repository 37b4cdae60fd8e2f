package epochs

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Position identifies a record outside its cluster: in an archive, or at a standby (rule E2). A Point is not enough
// there, because servers that are put back in time, as to a snapshot of their machines, use epochs and numbers again.
type Position struct {
	record.Pos // Sum is zero if it is unknown
	Epoch      record.Epoch
	// EpochSum is the checksum of the epoch's first record, or zero if it is unknown. It can be compared even after the
	// journal has dropped the record at Pos.
	EpochSum uint64
}

// Locate returns the position of a record that belongs to the history of the epoch list h.
func Locate(h []wire.EpochStart, at record.Pos) Position {
	for _, start := range slices.Backward(h) {
		if start.First.Seq <= at.Seq {
			return Position{at, start.Epoch, start.First.Sum}
		}
	}
	return Position{Pos: at}
}

// In reports whether p belongs to the history of the epoch list h. sum is the checksum of that history's record with
// the number of p, or zero if the record is gone.
func (p Position) In(h []wire.EpochStart, sum uint64) bool {
	if p.Sum != 0 && sum != 0 {
		return p.Sum == sum
	}
	own := Locate(h, p.Pos)
	return !p.Epoch.IsZero() && p.Epoch == own.Epoch && (p.EpochSum == 0 || p.EpochSum == own.EpochSum)
}
