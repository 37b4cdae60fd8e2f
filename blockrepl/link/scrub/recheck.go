package scrub

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a comparison that has found this copy to differ from the backup. Does: asks the other copies which of the
// two is wrong. Goes to: pass.go.

// Recheck scrubs some extents on all copies now, and reports whether this copy has held up.
func (s *Scrubber) Recheck(ctx context.Context, extents []record.Extent) (right bool, err error) {
	ctx, cancel := s.within(ctx)
	defer cancel()
	p := s.newPass()
	if len(p.copies) == 1 {
		return true, nil
	}
	p.hurry = true
	err = p.revisit(ctx, repair.Set(nil).With(extents...))
	own := p.copies[0]
	return own.wrong.bytes <= own.lost.bytes && len(p.dispute.Undecided) == 0, err // lost blocks are not compared
}
