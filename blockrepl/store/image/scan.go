package image

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Segment is a range of the image that is either a hole or data. A hole reads as zeroes and takes no space; data may
// read as anything.
type Segment struct {
	record.Extent
	Hole bool // not allocated
	Zero bool // reads as zeroes
}

// Extents returns the segments that start at off, up to n bytes or countMax segments. It returns at least one if
// n > 0. Data and holes alternate.
func (im *Image) Extents(off, n int64, countMax int) ([]Segment, error) {
	s := stripesOf(off, n)
	im.locks.rlock(s)
	defer im.locks.runlock(s)
	if err := im.readable("map", off, n); err != nil {
		return nil, err
	}
	var out []Segment
	for end := off + n; off < end; {
		to, hole, err := im.segment(off, end)
		if err != nil {
			return nil, im.wrap("map", record.Extent{Lo: off, Hi: end}, err)
		}
		if last := len(out) - 1; last >= 0 && out[last].Hole == hole {
			out[last].Hi = to
		} else if len(out) >= max(countMax, 1) {
			break
		} else {
			out = append(out, Segment{record.Extent{Lo: off, Hi: to}, hole, hole})
		}
		off = to
	}
	return out, nil
}

// IsHole reports whether all of the extent is a hole. It stops at the first byte of data.
func (im *Image) IsHole(off, n int64) (hole bool, err error) {
	err = im.reading("map", off, n, func() (err error) {
		hole, err = im.isHole(off, n)
		return err
	})
	return hole, err
}

// isHole reports whether the n bytes at off are all a hole. It checks the first byte by itself, because finding the end
// of a run of data may walk all extents of the file.
func (im *Image) isHole(off, n int64) (bool, error) {
	if _, hole, err := im.segment(off, off+min(n, 1)); !hole || err != nil {
		return false, err
	}
	to, hole, err := im.segment(off, off+n)
	return hole && to == off+n, err
}

// Hash hashes a block as HashBlocks does.
func Hash(block []byte) uint64 {
	return xxh3.Hash(block)
}

// HashBlocks appends the XXH3-64 of each block of the n bytes at off to dst; the last may be short. Each block
// is read atomically, but changes may be applied between blocks. Blocks within holes are not read.
//
// It continues past damage, and returns all of it as a DamageError at the end. A damaged block gets a hash that
// matches no content, so that a resync which ignores the error replaces the block.
func (im *Image) HashBlocks(dst []uint64, off, n, block int64) ([]uint64, error) {
	return im.hashBlocks(dst, off, n, block, false)
}

// HashAndSum is HashBlocks for the target of a resync, which nothing else changes. It also stores checksums for the
// blocks that have none, which is safe because the resync either confirms or replaces these blocks. off and block must
// be multiples of BlockBytes.
func (im *Image) HashAndSum(off, n, block int64) ([]uint64, error) {
	return im.hashBlocks(nil, off, n, block, im.sums != nil)
}

// sumPiece stores checksums for those blocks at off that have none, computed from their content p. For a hole, only the
// length of p is used.
func (im *Image) sumPiece(off int64, p []byte, hole bool) {
	x := record.Extent{Lo: off, Hi: off + int64(len(p))}
	_ = im.withWriteLock("sum", off, x.Len(), func(_, _ int64) error { // after an error the blocks stay without checksums
		for _, r := range im.unsummed(x) {
			lo, hi := blocksOf(r.Lo, r.Len())
			u := sums.Update{Lo: lo, Hi: hi, Fill: sums.Zero}
			if !hole {
				u = sums.Update{Lo: lo, Hi: hi, Sums: sumsOf(lo, p[r.Lo-off:r.Hi-off])}
			}
			im.sums.Set(u)
		}
		return nil
	})
}

func (im *Image) hashBlocks(dst []uint64, off, n, block int64, sum bool) ([]uint64, error) {
	if block <= 0 || block > blockMax {
		return dst, im.wrap("hash", record.Extent{Lo: off, Hi: off + n},
			fmt.Errorf("%w: blocks of %d bytes, from 1 to %d are possible", ErrRange, block, blockMax))
	}
	buf := record.Alloc(int(max(scanBuffer/block*block, block)))
	defer record.Free(buf)
	zeroHash := sync.OnceValue(func() uint64 { return Hash(make([]byte, block)) })
	first := len(dst)
	err := im.scan("hash", off, n, buf, func(p []byte, at int64, stored []record.Extent) {
		if sum {
			im.sumPiece(at, p, len(stored) == 0)
		}
		for b := range slices.Chunk(p, int(block)) {
			for len(stored) > 0 && stored[0].Hi <= at {
				stored = stored[1:]
			}
			switch {
			case len(stored) > 0 && stored[0].Overlaps(extentAt(b, at)):
				dst = append(dst, Hash(b))
			case int64(len(b)) < block:
				clear(b)
				dst = append(dst, Hash(b))
			default:
				dst = append(dst, zeroHash())
			}
			at += block
		}
	})
	if damage, ok := errors.AsType[*DamageError](err); ok {
		next := int64(0)
		for _, x := range damage.Extents() {
			for next = max(next, (x.Lo-off)/block); next*block < min(x.Hi-off, n); next++ {
				dst[first+int(next)] ^= ^uint64(0)
			}
		}
	}
	return dst, err
}

// IsZero reports whether the n bytes at off read as zeroes. Holes are not read.
func (im *Image) IsZero(off, n int64) (bool, error) {
	if err := im.reading("check", off, n, func() error { return nil }); err != nil {
		return false, err
	}
	buf := record.Alloc(scanBuffer)
	defer record.Free(buf)
	for x, err := range im.Stored(record.Extent{Lo: off, Hi: off + n}, scanBuffer) {
		p := buf[:x.Len()]
		if err == nil {
			err = im.reading("check", x.Lo, x.Len(), func() error { return im.read(p, x.Lo) })
		}
		if err != nil || !record.IsZero(p) {
			return false, err
		}
	}
	return true, nil
}

// scan reads the n bytes at off in pieces of len(buf), and calls see with each piece and its extents that are not
// holes. It passes damaged pieces too, and returns all their damage at the end.
func (im *Image) scan(op string, off, n int64, buf []byte, see func(p []byte, off int64, stored []record.Extent)) error {
	if err := im.check(op, off, n); err != nil {
		return err
	}
	var all *DamageError
	x := record.Extent{Lo: off, Hi: off + n}
	for end := off + n; off < end; {
		p := buf[:min(int64(len(buf)), end-off)]
		stored, err := im.readPiece(op, p, off)
		damage, damaged := errors.AsType[*DamageError](err)
		if err != nil && !damaged {
			return err
		}
		all = all.with(damage)
		see(p, off, stored)
		off += int64(len(p))
	}
	if all != nil {
		return im.wrap(op, x, all)
	}
	return nil
}

// readPiece fills p from off, and returns the extents in that range that Image.Stored would yield. It reads only these,
// and zeroes the rest of p. If there are none, it leaves p untouched.
func (im *Image) readPiece(op string, p []byte, off int64) (stored []record.Extent, err error) {
	err = im.reading(op, off, int64(len(p)), func() (err error) {
		stored, err = im.readExtents(p, off)
		return err
	})
	if len(stored) > 0 {
		clearBetween(p, off, stored)
	}
	return stored, err
}

// ZeroAll durably zeroes the whole image, for a volume created on used storage. progress, which may be nil,
// receives the bytes done. It checks ctx between steps. Concurrent reads and applies have undefined results.
// Changes torn by ErrNoSpace need not be reapplied.
func (im *Image) ZeroAll(ctx context.Context, progress func(done, size int64)) error {
	im.ForgetTorn()
	size := im.Size()
	for off := int64(0); off < size; {
		if err := ctx.Err(); err != nil {
			return im.wrap("zero", record.Extent{Lo: off, Hi: size}, err)
		}
		// A hole of any length is skipped in one step.
		to, hole, err := im.segmentLocked(off, size)
		if err != nil {
			return err
		}
		if !hole {
			to = min(to, off+zeroStep)
			if err := im.Apply([]Change{{Kind: record.KindTrim, Off: off, Len: to - off}}); err != nil {
				return err
			}
		}
		off = to
		if progress != nil {
			progress(off, size)
		}
	}
	err := im.withWriteLock("zero", 0, size, func(lo, hi int64) error { // the skipped holes may have no checksums yet
		im.setSums(sums.Update{Lo: lo, Hi: hi, Fill: sums.Zero})
		return nil
	})
	if err != nil {
		return err
	}
	return im.Sync()
}

// segmentLocked takes the stripe locks itself, and returns the end of the run of data or hole that begins at off.
func (im *Image) segmentLocked(off, end int64) (to int64, hole bool, err error) {
	err = im.reading("map", off, end-off, func() (err error) {
		to, hole, err = im.segment(off, end)
		return err
	})
	return to, hole, err
}
