package image

import (
	"maps"
	"math/bits"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// regionBlocks is the number of blocks that one bitmap of a dirtySet covers: 128 MiB in 4 KiB of memory.
const regionBlocks = 1 << 15

// dirtySet holds the blocks that have changed since a Mirror copied them. It takes at most 32 MiB of memory for each
// TiB, and next to nothing for a large trim.
type dirtySet struct {
	regions map[int64]*[regionBlocks / 64]uint64 // a bitmap per region; a nil bitmap means that all its blocks are dirty
	blocks  int64

	// These fields describe the current pass of take over the set: order lists the regions that it has yet to visit,
	// and word is the next word in the bitmap of the first.
	passing bool
	order   []int64
	word    int
}

// add adds the blocks [lo, hi).
func (s *dirtySet) add(lo, hi int64) {
	if s.regions == nil {
		s.regions = map[int64]*[regionBlocks / 64]uint64{}
	}
	for lo < hi {
		r := lo / regionBlocks
		end := min(hi, (r+1)*regionBlocks)
		switch words, ok := s.regions[r]; {
		case !ok && end-lo == regionBlocks:
			s.regions[r] = nil
			s.blocks += regionBlocks
		case !ok:
			s.regions[r] = new([regionBlocks / 64]uint64)
			continue
		case words != nil:
			for b := lo; b < end; {
				n := min(end-b, 64-b%64)
				mask := bitsFrom(b, n)
				w := &words[b%regionBlocks/64]
				s.blocks += int64(bits.OnesCount64(mask &^ *w))
				*w = *w | mask
				b += n
			}
		}
		lo = end
	}
}

// take removes the next run of dirty blocks in the current pass, and returns its byte range. At the end of the pass it
// returns an empty extent. Blocks added in a range that the pass has already visited wait for the next pass, so a pass
// ends however fast they are added.
func (s *dirtySet) take() record.Extent {
	if !s.passing {
		s.order = slices.Sorted(maps.Keys(s.regions))
		s.passing = true
	}
	for ; len(s.order) > 0; s.order, s.word = s.order[1:], 0 {
		r := s.order[0]
		words := s.regions[r]
		if words == nil {
			delete(s.regions, r)
			s.order = s.order[1:]
			return s.taken(r*regionBlocks, regionBlocks)
		}
		for ; s.word < len(words); s.word++ {
			if w := &words[s.word]; *w != 0 {
				first := bits.TrailingZeros64(*w)
				n := bits.TrailingZeros64(^(*w >> first))
				lo := r*regionBlocks + int64(s.word*64+first)
				*w &^= ^uint64(0) >> (64 - n) << first
				if *w == 0 {
					s.word++
				}
				return s.taken(lo, int64(n))
			}
		}
		if *words == [len(words)]uint64{} {
			delete(s.regions, r)
		}
	}
	s.passing = false
	return record.Extent{}
}

func (s *dirtySet) taken(lo, n int64) record.Extent {
	s.blocks -= n
	return record.Extent{Lo: lo * BlockBytes, Hi: (lo + n) * BlockBytes}
}
