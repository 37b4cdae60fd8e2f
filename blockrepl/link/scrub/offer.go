package scrub

import (
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server that keeps an outdated image of the volume (package leftover). Does: writes those of its blocks
// that are lost here and match the local sums (checksums). Goes to: the image, and from there to the other copies.

// TakeOffer repairs lost blocks from p, which holds an outdated image's bytes at offset off. It uses only blocks that
// match the local checksums. It returns the next lost extent after p, or an empty extent.
func (s *Scrubber) TakeOffer(p []byte, off int64) (next record.Extent, err error) {
	x := record.Extent{Lo: off, Hi: off + int64(len(p))}
	switch {
	case s.img == nil || !s.v.Position().Consistent:
		return next, errNotConsistent
	case off < 0 || off > record.MaxSize || off%repair.Block != 0 || len(p) > pieceBytes:
		return next, fmt.Errorf("the blocks offered to repair the range %s are misaligned or out of bounds", x)
	}
	var done repair.Set
	lost := s.now().Lost
	for i := range blocksIn(x) {
		b := blockOf(x, i)
		if !lost.Overlaps(b) || b.Hi > s.img.Size() {
			continue
		}
		ok, err := s.img.Restore(part(p, x, b), b.Lo)
		if err != nil {
			return next, err
		}
		if ok {
			done.Append(b)
		}
	}
	if len(done) > 0 { // fsync now, because the sender deletes its image once nothing is lost
		if err := s.v.Sync(); err != nil {
			return next, fmt.Errorf("make the repairs durable: %w", err)
		}
		s.repaired(done, true, false)
	}
	// Retry the repair from the other copies at once. A copy that got the damage through a resync has no checksums for
	// those blocks, so it must fetch them from a copy that had checksums and was repaired.
	s.update(func(*State) { s.background.retryAt = time.Time{} })
	if rest := lost.Within(record.Extent{Lo: x.Hi, Hi: record.MaxSize}); len(rest) > 0 {
		next = rest[0]
	}
	return next, nil
}
