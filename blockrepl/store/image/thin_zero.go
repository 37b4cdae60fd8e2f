package image

import (
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// The kernel's zero-out would allocate a thin device, so whole chunks are discarded. A discard is only a hint, and
// may succeed without effect: a read-only pool ignores it, and if the chunk size is not a power of two, Linux may split
// it inside a chunk, and the pool then ignores both halves. So each chunk that may have held data is read back, and is
// overwritten with zeroes if it still does.

// zero makes the n bytes at off read as zeroes. It discards the whole chunks before it overwrites the partial ones at
// the ends, because on a full pool the writes may need the freed space.
func (t *thin) zero(off, n int64, _ bool) error {
	lo := (off + t.chunk - 1) / t.chunk * t.chunk
	hi := (off + n) / t.chunk * t.chunk
	if lo >= hi {
		return t.overwrite(t.file, off, off+n)
	}
	for at, step := lo, max(zeroStep/t.chunk, 1)*t.chunk; at < hi; at += step {
		if err := t.free(at, min(at+step, hi)); err != nil {
			return err
		}
	}
	if err := t.readBack(lo/t.chunk, hi/t.chunk); err != nil {
		return err
	}
	if err := t.overwrite(t.file, off, lo); err != nil {
		return err
	}
	return t.overwrite(t.file, hi, off+n)
}

// free discards whole chunks. A later write allocates them again, and so needs a new reservation.
func (t *thin) free(off, end int64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := off / t.chunk; i < end/t.chunk && len(t.touched) > 0; i++ {
		delete(t.touched, i)
	}
	if err := t.discard(off, end-off); err != nil && !unsupported(err) {
		return fmt.Errorf("discard: %w", err)
	}
	return nil
}

// readBack makes sure that the discarded chunks [first, end) read as zeroes. It bypasses the page cache, where a
// discard zeroes parts of large folios whatever the device does.
func (t *thin) readBack(first, end int64) error {
	for {
		lo, hi := t.used.nextRun(first, end)
		if lo == hi {
			return nil
		}
		// A chunk that overwrite has to zero returns to t.used, because the next discard may drop those zeroes from the
		// page cache.
		t.used.remove(lo, hi)
		if err := t.overwrite(t.direct, lo*t.chunk, hi*t.chunk); err != nil {
			t.used.add(lo, hi)
			return err
		}
		first = hi
	}
}

// overwrite reads [off, end) through from, and writes zeroes over the parts that are not zero yet. So it allocates no
// new chunk in the pool.
func (t *thin) overwrite(from *file, off, end int64) error {
	buf := pageAligned(min(end-off, scanBuffer))
	for off < end {
		p := buf[:min(end-off, scanBuffer)]
		if err := from.readAt(p, off); err != nil {
			return err
		}
		for len(p) > 0 {
			n := min(int64(len(p)), writeMax-off%writeMax) // a piece never spans two chunks, whose size is a multiple of writeMax
			if !record.IsZero(p[:n]) {
				if err := t.writev([][]byte{zeroes[:n]}, off); err != nil {
					return err
				}
			}
			p = p[n:]
			off += n
		}
	}
	return nil
}

// pageAligned returns a buffer for O_DIRECT.
func pageAligned(n int64) []byte {
	page := unix.Getpagesize()
	buf := make([]byte, int(n)+page)
	return buf[page-int(uintptr(unsafe.Pointer(&buf[0]))%uintptr(page)):][:n]
}

func (d *file) blkDiscard(off, n int64) error {
	extent := [2]uint64{uint64(off), uint64(n)}
	if err := ioctl(d.fd, unix.BLKDISCARD, unsafe.Pointer(&extent)); err != nil {
		return err
	}
	// Drop the range from the page cache, because older kernels allow a readahead to cache the old content while the
	// discard runs.
	return unix.Fadvise(d.fd, off, n, unix.FADV_DONTNEED)
}

// chunkSet is a bitmap of chunk numbers. It takes at most 2 MiB of memory per TiB. Ranges are [lo, hi).
type chunkSet []uint64

func (s *chunkSet) add(lo, hi int64) {
	if missing := int((hi+63)/64) - len(*s); missing > 0 {
		*s = append(*s, make([]uint64, missing)...)
	}
	for lo < hi {
		n := min(hi-lo, 64-lo%64)
		(*s)[lo/64] |= bitsFrom(lo, n)
		lo += n
	}
}

func (s chunkSet) remove(lo, hi int64) {
	hi = min(hi, int64(len(s))*64)
	for lo < hi {
		n := min(hi-lo, 64-lo%64)
		s[lo/64] &^= bitsFrom(lo, n)
		lo += n
	}
}

// bitsFrom returns the mask of n bits of a bitmap, from bit first on. They must lie in one word.
func bitsFrom(first, n int64) uint64 { return ^uint64(0) >> (64 - n) << (first % 64) }

// nextRun returns the first range [lo, hi) of consecutive chunks in the set within [first, end), or an empty range.
func (s chunkSet) nextRun(first, end int64) (lo, hi int64) {
	end = min(end, int64(len(s))*64)
	has := func(i int64) bool { return s[i/64]&(1<<(i%64)) != 0 }
	for lo = first; lo < end && !has(lo); lo++ {
	}
	for hi = lo; hi < end && has(hi); hi++ {
	}
	return lo, hi
}
