// Package tail holds the in-memory bookkeeping for the end of a journal: record sums, sizes and extents, and
// records that arrived early.
package tail

import "github.com/blockrepl/blockrepl/journal/record"

const (
	// SumsMax is how many header checksums of recent records are kept in memory (512 KiB), to check the positions in
	// acknowledgements that are under way. Older checksums are looked up in the journal.
	SumsMax = 1 << 16
	// sumsMin is the ring's initial size.
	sumsMin = 1 << 10
)

// Sums keeps the header sums of the newest records, so that positions can be
// compared without the journal.
//
// Invariant: ring[(first+i) % len(ring)] is the sum of record first+i, for every
// i < count; count <= len(ring), and len(ring) <= SumsMax unless more than that is
// needed.
type Sums struct {
	ring  []uint64
	first record.Seq
	count int
}

// NewSums returns a ring that holds newest, the sums of the records ending at last.
func NewSums(last record.Pos, newest []uint64) Sums {
	if len(newest) > SumsMax {
		newest = newest[len(newest)-SumsMax:]
	}
	if len(newest) == 0 && last.Seq > 0 {
		newest = []uint64{last.Sum}
	}
	s := Sums{first: last.Seq + 1 - record.Seq(len(newest))}
	for _, v := range newest {
		s.Push(v, 0)
	}
	return s
}

// Push adds the next record's checksum. The ring grows rather than evict the checksum of record need or of a later
// record.
func (s *Sums) Push(sum uint64, need record.Seq) {
	if s.count == len(s.ring) && (s.count < SumsMax || s.first >= need) {
		s.grow()
	}
	if s.count == len(s.ring) {
		s.first++
		s.count--
	}
	s.ring[(uint64(s.first)+uint64(s.count))%uint64(len(s.ring))] = sum
	s.count++
}

// grow doubles the size of the ring. The ring starts small, because most volumes need only a few entries.
func (s *Sums) grow() {
	bigger := make([]uint64, max(sumsMin, 2*len(s.ring)))
	for i := range s.count {
		q := uint64(s.first) + uint64(i)
		bigger[q%uint64(len(bigger))] = s.ring[q%uint64(len(s.ring))]
	}
	s.ring = bigger
}

// At returns the sum of number seq if the ring holds it. Number 0 has sum 0.
func (s *Sums) At(seq record.Seq) (uint64, bool) {
	if seq == 0 {
		return 0, true
	}
	if seq < s.first || seq >= s.first+record.Seq(s.count) {
		return 0, false
	}
	return s.ring[uint64(seq)%uint64(len(s.ring))], true
}

// Cut forgets the checksums of the records above last.
func (s *Sums) Cut(last record.Pos) {
	if last.Seq < s.first {
		*s = NewSums(last, nil)
		return
	}
	s.count = int(last.Seq + 1 - s.first)
}

// Len returns the ring's capacity.
func (s *Sums) Len() int { return len(s.ring) }
