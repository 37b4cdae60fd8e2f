package scrub

import (
	"context"
	"fmt"
)

// Comes from: a vote, a repair that no checksum confirms, or a resync of an unchecked image. Does: remembers that
// content has changed without a record, until the volume's log says so (rule E1). Goes to: Options.DeclareBreak.
//
// A base (full backup) may have read the former content from any copy. The log reaches every server that may make the
// next base, also one that is down now.

// alter runs write, which gives blocks other content than a backup may have read. It first stores that a break is due,
// so that a crash cannot lose the break.
func (s *Scrubber) alter(write func() error) error {
	s.update(func(*State) {
		s.alteringNow++
		s.oweBreakLocked()
	})
	defer s.update(func(*State) {
		s.alteringNow--
		s.oweBreakLocked()
	})
	if err := s.save(); err != nil {
		return fmt.Errorf("note that the backups need the repaired blocks: %w", err)
	}
	return write()
}

func (s *Scrubber) oweBreakLocked() {
	s.state.OwesBreak = true
	s.alterations++
}

// Overwriting must precede a resync. A block without a checksum may have rotted unnoticed and reached a backup. The
// resync would repair that block silently, so a break is due afterwards.
func (s *Scrubber) Overwriting() error {
	if st := s.now(); !st.Unchecked || st.Since.IsZero() { // no backup has read a copy that was never consistent
		return nil
	}
	s.update(func(*State) { s.oweBreakLocked() })
	return s.save()
}

// declare declares the break that this copy owes, if any. The debt stays if more blocks are altered meanwhile.
func (s *Scrubber) declare(ctx context.Context) error {
	s.mu.Lock()
	due := s.state.OwesBreak && s.alteringNow == 0
	alterations := s.alterations
	s.mu.Unlock()
	if !due || s.declareBreak == nil {
		return nil
	}
	if err := s.declareBreak(ctx, "copies that may have differed were repaired"); err != nil {
		return err
	}
	s.update(func(st *State) { st.OwesBreak = s.alterations != alterations })
	return nil
}
