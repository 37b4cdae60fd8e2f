package stores

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: a disk that is drained. Does: closes its store, whose open files would keep the operator from unmounting it.

var errDrained = errors.New("its disk is drained")

// CloseDrained closes a store if it is unused, and waits until its files are closed. It first waits for the moves that
// are still deleting their old logs. The store opens again when it is asked for, or when the drain is undone.
func (s *Set) CloseDrained(ctx context.Context, st *Store, unused func() bool) error {
	for len(st.holds.list()) > 0 && unused() {
		if !clock.Sleep(ctx, s.o.PeerTimeout/20) {
			return ctx.Err()
		}
	}
	if !unused() {
		return nil
	}
	s.sweepSoon(st, 0)
	s.mu.Lock()
	if sl := s.slots[st.ID]; sl.store == st && st.Err() == nil {
		sl.detached = true
		st.abandon(errDrained)
	}
	s.mu.Unlock()
	st.awaitRelease(ctx.Done())
	return ctx.Err()
}

// staysClosed reports whether the probe of a disk must leave its store closed.
func (s *Set) staysClosed(id string) bool {
	st, _ := s.last(id)
	return st != nil && errors.Is(st.Err(), errDrained) && slices.Contains(s.disks.Load().Draining(), st.Disk)
}
