package sums

import (
	"iter"
	"slices"
)

// comes from: the checksums of an image, or those of a backup
// does:       adds them up to one digest for each range
// goes to:    the proof that a backup or a standby equals its volume

// RangeBytes is the size of the ranges that have a digest each.
const RangeBytes = leafBlocks * BlockBytes

// Digests maps an offset divided by RangeBytes to the Digest.Hash of that range. A range of zeroes needs no entry.
type Digests map[int64]uint64

// hashAt returns what a block with this sum adds to a digest. Archives store such digests, so it must never change.
func (s Sum) hashAt(block int64) uint64 { return mix(mix(uint64(block)) + uint64(s)) }

// Total returns the Digest.Hash of all ranges together.
func (d Digests) Total() (total uint64) {
	for _, hash := range d {
		total += hash
	}
	return total
}

// Differing returns the ranges in which d and other differ, in ascending order.
func (d Digests) Differing(other Digests) (ranges []int64) {
	for _, side := range []Digests{d, other} {
		for i := range side {
			if d[i] != other[i] {
				ranges = append(ranges, i)
			}
		}
	}
	slices.Sort(ranges)
	return slices.Compact(ranges)
}

// Append appends to list the sums of the blocks in p, which begins with block first.
func Append(list []Sum, first int64, p []byte) []Sum {
	for block := range slices.Chunk(p, BlockBytes) {
		list = append(list, Of(first, block))
		first++
	}
	return list
}

// Tally builds Digests from blocks that come in any order. Only the first sum that it gets for a block counts. It is not
// safe for concurrent use.
type Tally struct {
	Digests Digests
	// DataBlocks is the number of counted blocks that are not zero.
	DataBlocks int64

	counted map[int64]*rangeBits // by range; complete ranges share &allCounted
	regions map[int64]bool       // the regions that CountZeroes has covered whole, so that a large trim takes little memory
}

// rangeBits has a bit for each block of a range.
type rangeBits [leafBlocks / 64]uint64

var allCounted = rangeBits(slices.Repeat([]uint64{^uint64(0)}, len(rangeBits{})))

func (r *rangeBits) has(block int64) bool {
	return r != nil && r[uint64(block)%leafBlocks/64]&(1<<(uint64(block)%64)) != 0
}

// NewTally returns a Tally that has counted no block.
func NewTally() *Tally {
	return &Tally{Digests: Digests{}, counted: map[int64]*rangeBits{}, regions: map[int64]bool{}}
}

func (t *Tally) bitsAround(block int64) *rangeBits {
	if t.regions[block/regionBlocks] {
		return &allCounted
	}
	return t.counted[block/leafBlocks]
}

// Has reports whether a block is counted.
func (t *Tally) Has(block int64) bool { return t.bitsAround(block).has(block) }

// Uncounted yields the runs [lo, hi) of blocks that are not counted yet, split at the ends of ranges.
func (t *Tally) Uncounted(lo, hi int64) iter.Seq2[int64, int64] {
	return func(yield func(int64, int64) bool) {
		for block := lo; block < hi; {
			bits := t.bitsAround(block)
			end := min(hi, (block/leafBlocks+1)*leafBlocks)
			for block < end && bits.has(block) {
				block++
			}
			first := block
			for block < end && !bits.has(block) {
				block++
			}
			if first < block && !yield(first, block) {
				return
			}
		}
	}
}

// Count counts the blocks from first on with the sums in list. None and Bad count as Zero.
func (t *Tally) Count(first int64, list []Sum) {
	for len(list) > 0 {
		n := min(int64(len(list)), leafBlocks-first%leafBlocks)
		t.countInRange(first, list[:n])
		first += n
		list = list[n:]
	}
}

func (t *Tally) countInRange(first int64, list []Sum) {
	old := t.bitsAround(first)
	if old == &allCounted {
		return
	}
	var bits rangeBits
	if old != nil {
		bits = *old
	}
	hash := uint64(0)
	for i, s := range list {
		block := first + int64(i)
		if s >= firstOfData && !old.has(block) {
			hash += s.hashAt(block)
			t.DataBlocks++
		}
		bits[uint64(block)%leafBlocks/64] |= 1 << (uint64(block) % 64)
	}
	if hash != 0 {
		t.Digests[first/leafBlocks] += hash
	}
	switch {
	case bits == allCounted:
		t.counted[first/leafBlocks] = &allCounted
	case old == nil:
		t.counted[first/leafBlocks] = new(bits)
	default:
		*old = bits
	}
}

var zeroRange [leafBlocks]Sum

// CountZeroes counts the blocks [lo, hi) as zeroes.
func (t *Tally) CountZeroes(lo, hi int64) {
	for lo < hi {
		n := min(hi-lo, leafBlocks-lo%leafBlocks)
		switch {
		case lo%regionBlocks == 0 && hi-lo >= regionBlocks:
			n = regionBlocks
			t.regions[lo/regionBlocks] = true
		case n == leafBlocks:
			t.counted[lo/leafBlocks] = &allCounted
		default:
			t.countInRange(lo, zeroRange[:n])
		}
		lo += n
	}
}
