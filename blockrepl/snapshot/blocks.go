package snapshot

import "math/bits"

const (
	// blockBytes is the size of the blocks whose old contents are saved for snapshots. A smaller change saves a whole
	// block.
	blockBytes = 4 << 10
	// pageBlocks is the number of blocks per 4 KiB bitmap page. A TiB that is touched every 128 MiB needs 32
	// MiB.
	pageBlocks = 1 << 15
)

type page [pageBlocks / 64]uint64

// whole is a sentinel for a bitmap page whose blocks were all added at once, as by a trim of the volume. Such pages
// need no memory of their own.
var whole page

// blocks is a set of block numbers, stored as a sparse bitmap.
type blocks struct{ pages map[int64]*page }

func (b *blocks) empty() bool { return len(b.pages) == 0 }

// add adds the blocks [lo, hi).
func (b *blocks) add(lo, hi int64) {
	if b.pages == nil {
		b.pages = map[int64]*page{}
	}
	for lo < hi {
		i := lo / pageBlocks
		end := min((i+1)*pageBlocks, hi)
		p := b.pages[i]
		switch {
		case p == &whole:
		case end-lo == pageBlocks:
			b.pages[i] = &whole
		default:
			if p == nil {
				p = new(page)
				b.pages[i] = p
			}
			for n := lo; n < end; n++ {
				p[n%pageBlocks/64] |= 1 << (n % 64)
			}
		}
		lo = end
	}
}

// next returns the first block in [lo, hi) that is in the set if in is true, or not in the set if in is false. It
// returns hi if there is none.
func (b *blocks) next(lo, hi int64, in bool) int64 {
	for lo < hi {
		i := lo / pageBlocks
		end := min((i+1)*pageBlocks, hi)
		p := b.pages[i]
		if p == nil || p == &whole {
			if in == (p != nil) {
				return lo
			}
			lo = end
			continue
		}
		for lo < end {
			w := p[lo%pageBlocks/64]
			if !in {
				w = ^w
			}
			w >>= lo % 64
			if w != 0 {
				lo += int64(bits.TrailingZeros64(w))
				break
			}
			lo = (lo | 63) + 1
		}
		if lo < end {
			return lo
		}
		lo = end
	}
	return hi
}
