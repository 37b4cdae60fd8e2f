package image

import (
	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a record that will read blocks when it is applied. Does: asks for those blocks and their sums in advance.
// Goes to: the kernel's page cache, and the cache of the table of sums.
//
// Both caches follow every change, and this file keeps no bytes of its own. So a request that turns out to be early,
// late or needless costs a read, and never changes what anybody sees. Errors are left to the read that follows.

const (
	// adviceBytes bounds one readahead request (fadvise), because the kernel cuts a longer one to the device's
	// readahead size.
	adviceBytes = 128 << 10
	// sumsStride is the distance, in blocks, between the checksums that are looked up to load those of a long extent.
	// It is less than one page of the checksum table covers, so no page is missed.
	sumsStride = 256
)

// Prefetcher is a File that wants to know which bytes are about to be read.
type Prefetcher interface {
	Prefetch(off, n int64)
}

// PartlyChanged appends to dst the blocks that a change of x replaces only in part. Apply must read those blocks to
// compute their new checksums.
func PartlyChanged(dst []record.Extent, x record.Extent) []record.Extent {
	if x.Len() == 0 {
		return dst
	}
	whole := widened(x, BlockBytes)
	if x.Lo > whole.Lo {
		dst = append(dst, record.Extent{Lo: whole.Lo, Hi: whole.Lo + BlockBytes})
		whole.Lo += BlockBytes
	}
	if x.Hi < whole.Hi && whole.Len() > 0 {
		dst = append(dst, record.Extent{Lo: whole.Hi - BlockBytes, Hi: whole.Hi})
	}
	return dst
}

// Prefetch starts to read the blocks of x into the page cache, and does not wait for them. It reports whether their
// checksums are in memory; if not, LoadSums gets them. It ignores the part of x beyond the volume's end.
func (im *Image) Prefetch(x record.Extent) (hasSums bool) {
	hasSums = true
	x = im.around(x, BlockBytes)
	if x.Len() <= 0 {
		return hasSums
	}
	// Hold the stripe locks, so that the readahead cannot overtake a discard of the device, which bypasses the page
	// cache.
	_ = im.before(x.Lo, x.Len(), func() error {
		var sum [1]sums.Sum
		for _, block := range probedBlocks(x) {
			hasSums = hasSums && (im.sums == nil || im.sums.GetNow(sum[:], block))
		}
		if im.bad.near(x) {
			return nil
		}
		return im.advise(x)
	})
	return hasSums
}

// advise asks the backing store to read x ahead. The caller holds the stripe locks.
func (im *Image) advise(x record.Extent) error {
	if custom, ok := im.bare().(*plain); ok {
		if f, ok := custom.f.(Prefetcher); ok {
			f.Prefetch(x.Lo, x.Len())
		}
		return nil
	}
	d := im.osFile()
	if d == nil || d.memory {
		return nil
	}
	return im.await(func() error {
		for off := x.Lo; off < x.Hi; off += adviceBytes {
			if x.Len() > adviceBytes { // skip holes, or a large trim would fill the page cache with zeroes
				if _, hole, _ := d.segment(off, off+1); hole {
					continue
				}
			}
			if err := unix.Fadvise(d.fd, off, min(adviceBytes, x.Hi-off), unix.FADV_WILLNEED); err != nil {
				return err
			}
		}
		return nil
	})
}

// LoadSums loads the checksums of x into memory. It waits for the disk that holds them, but keeps no reader or writer
// waiting.
func (im *Image) LoadSums(x record.Extent) {
	im.loading.RLock()
	defer im.loading.RUnlock()
	if im.sums == nil || im.failed() != nil {
		return
	}
	for _, block := range probedBlocks(x) {
		im.sumOf(block)
	}
}

// probedBlocks returns numbers of blocks in x, at least one for each page of the checksum table that x touches. Looking
// these up loads all those pages.
func probedBlocks(x record.Extent) (blocks []int64) {
	lo, hi := blocksOf(x.Lo, x.Len())
	for block := lo; block < hi; block = (block/sumsStride + 1) * sumsStride {
		blocks = append(blocks, block)
	}
	return blocks
}
