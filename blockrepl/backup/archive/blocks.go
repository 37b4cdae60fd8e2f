package archive

import (
	"iter"
	"maps"
	"math/bits"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's record of changes, the archive's records, and layers that are merged. Does: unites their
// extents. Goes to: chunker.go, which stores these blocks.

const (
	// BlockBytes is the size of the blocks that a base (full backup) classifies as changed or unchanged, and as data or
	// zeroes.
	BlockBytes = 4096
	// bitmapBlocks is the number of blocks in one bitmap of a BlockSet: 16 MiB of the volume in 512 bytes.
	bitmapBlocks = 1 << 12
	bitmapBytes  = bitmapBlocks * BlockBytes
)

// BlockSet is a set of the blocks of a volume. It takes at most 34 MiB for each TiB.
type BlockSet struct {
	size    int64                                // of the volume
	regions map[int64]*[bitmapBlocks / 64]uint64 // by offset divided by bitmapBytes; nil stands for all blocks
}

// NewBlockSet returns an empty set for a volume of size bytes.
func NewBlockSet(size int64) *BlockSet {
	return &BlockSet{size: size, regions: map[int64]*[bitmapBlocks / 64]uint64{}}
}

// Add adds each block that x touches within the volume.
func (s *BlockSet) Add(x record.Extent) {
	x.Hi = min(x.Hi, s.size)
	if x.Lo >= x.Hi {
		return
	}
	for block, end := x.Lo/BlockBytes, (x.Hi+BlockBytes-1)/BlockBytes; block < end; {
		region := block / bitmapBlocks
		stop := min(end, (region+1)*bitmapBlocks)
		words, present := s.regions[region]
		switch {
		case stop-block == bitmapBlocks:
			words = nil
			s.regions[region] = nil
		case !present:
			words = new([bitmapBlocks / 64]uint64)
			s.regions[region] = words
		}
		for ; words != nil && block < stop; block++ {
			words[block%bitmapBlocks/64] |= 1 << (block % 64)
		}
		block = stop
	}
}

// Extents yields the set in ascending order, with neighbouring blocks joined.
func (s *BlockSet) Extents() iter.Seq[record.Extent] {
	return func(yield func(record.Extent) bool) {
		var joined record.Extent
		add := func(lo, n int64) bool {
			if lo != joined.Hi {
				if joined.Len() > 0 && !yield(joined) {
					return false
				}
				joined.Lo = lo
			}
			joined.Hi = min(lo+n, s.size)
			return true
		}
		for _, region := range slices.Sorted(maps.Keys(s.regions)) {
			words := s.regions[region]
			if words == nil {
				if !add(region*bitmapBytes, bitmapBytes) {
					return
				}
				continue
			}
			for i, word := range words {
				for ; word != 0; word &= word - 1 {
					if !add(region*bitmapBytes+int64(i*64+bits.TrailingZeros64(word))*BlockBytes, BlockBytes) {
						return
					}
				}
			}
		}
		if joined.Len() > 0 {
			yield(joined)
		}
	}
}

// ChunkExtent returns the bytes of the chunk with this index, in a volume of size bytes.
func ChunkExtent(index, size int64) record.Extent {
	return record.Extent{Lo: index * ChunkBytes, Hi: min((index+1)*ChunkBytes, size)}
}

// SharedBytes returns the size of the blocks that are in both sets.
func (s *BlockSet) SharedBytes(o *BlockSet) (bytes int64) {
	for region, own := range s.regions {
		other, present := o.regions[region]
		for i := 0; present && i < bitmapBlocks/64; i++ {
			word := ^uint64(0)
			if own != nil {
				word &= own[i]
			}
			if other != nil {
				word &= other[i]
			}
			bytes += int64(bits.OnesCount64(word)) * BlockBytes
		}
	}
	return bytes
}
