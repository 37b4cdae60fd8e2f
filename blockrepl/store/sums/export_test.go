package sums

const (
	LeafBlocks   = leafBlocks
	RegionBlocks = regionBlocks
	MemoryMax    = 2*changedMax + cachedMax
)

func (t *Table) Fold() { t.fold() }

func (s *Store) Memory() int64 { return s.changedBytes.Load() + s.cachedBytes.Load() }
