package sums

import (
	"slices"
	"sync"
	"sync/atomic"
)

// memory lists the stores of one server, which share the bounds changedMax and cachedMax.
type memory struct {
	mu     sync.Mutex // held while stores is replaced
	stores atomic.Pointer[[]*Store]
}

// ShareMemory makes s share the bounds on memory with other, in the place of an earlier Store for the same directory.
// Call it before Open.
func (s *Store) ShareMemory(other *Store) { other.memory.add(s) }

func (m *memory) add(s *Store) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []*Store
	if old := m.stores.Load(); old != nil {
		list = slices.DeleteFunc(slices.Clone(*old), func(o *Store) bool { return o.dir == s.dir })
	}
	list = append(list, s)
	m.stores.Store(&list)
	s.memory = m
}

// excess returns how many bytes s must free in the account that of selects. A store may use all that the others leave of
// the bound, and always an equal share. So together they stay below twice the bound, and no store has to write to the
// disk of another, which may hang.
func (s *Store) excess(bound int64, of func(*Store) *atomic.Int64) int64 {
	all := *s.memory.stores.Load()
	beyondShare := of(s).Load() - bound/int64(len(all))
	if beyondShare <= 0 {
		return 0
	}
	var total int64
	for _, o := range all {
		total += of(o).Load()
	}
	return max(0, min(beyondShare, total-bound))
}

func changedOf(s *Store) *atomic.Int64 { return &s.changedBytes }
func cachedOf(s *Store) *atomic.Int64  { return &s.cachedBytes }
