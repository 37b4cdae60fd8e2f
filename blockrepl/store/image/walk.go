package image

import (
	"errors"
	"iter"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: everything that copies or checks an image. Does: finds the blocks that are worth reading, in a time
// that follows the data and not the volume's size. Goes to: the table of sums, and the store's map of its holes.
//
//	the block's sum    Data                  Stored
//	of data, or Bad    yes                   yes
//	None               unless it is a hole   unless it is a hole
//	Zero               no                    unless it is a hole
//
// A copier needs what was written, and the sums know that on every store, even on a device. A checker must also see
// the blocks that should be zeroes, because the disk may return something else for them.

// Data yields the extents of x that may hold bytes other than zeroes, in ascending order. They consist of whole
// blocks, except at the ends of x, and may touch each other. None is longer than longest, unless that is 0 or less
// than a block. Damaged blocks count as data.
//
// Changes continue meanwhile: each block that the walk passes over has held zeroes at some instant during the walk.
// No lock is held while the caller has an extent. The walk works while torn changes block reads, and ends after an error.
func (im *Image) Data(x record.Extent, longest int64) iter.Seq2[record.Extent, error] {
	return im.extents(x, longest, false)
}

// Stored yields the extents of x like Data, for a caller that looks for damage. It also yields the blocks that should
// be zeroes, unless the backing store has a hole there. So it yields all of a device.
func (im *Image) Stored(x record.Extent, longest int64) iter.Seq2[record.Extent, error] {
	return im.extents(x, longest, true)
}

func (im *Image) extents(x record.Extent, longest int64, withZeroes bool) iter.Seq2[record.Extent, error] {
	if longest <= 0 || longest > extentMax {
		longest = extentMax
	}
	return func(yield func(record.Extent, error) bool) {
		for rest := x; rest.Len() > 0; {
			var found record.Extent
			// Lock only one stripe, which keeps the image open and its size fixed. Locking more would stall writes
			// during the search.
			err := im.before(rest.Lo, 1, func() (err error) {
				if rest.Hi > im.Size() {
					return ErrRange
				}
				found, err = im.firstExtent(rest, max(longest, BlockBytes), withZeroes)
				return err
			})
			if err != nil {
				yield(record.Extent{}, err)
				return
			}
			if found.Len() == 0 || !yield(found, nil) {
				return
			}
			rest.Lo = found.Hi
		}
	}
}

// firstExtent returns the first extent in x that Data would yield, or Stored if withZeroes is set. It returns an empty
// extent if there is none. The caller holds a stripe lock.
func (im *Image) firstExtent(x record.Extent, longest int64, withZeroes bool) (found record.Extent, err error) {
	// Do not trust the checksum of zeroes during a redo or after a half-applied change, because a checksum may then be
	// older or newer than its block.
	withZeroes = withZeroes || im.Redoing() || im.halt.Load() != nil
	var mapped Segment // the last hole or run of data that the backing store reported
	for run := range im.sumRuns(x) {
		end := min(run.Hi*BlockBytes, x.Hi)
		for off := max(run.Lo*BlockBytes, x.Lo); off < end; {
			to := end
			wanted := run.Sum != sums.Zero
			if run.Sum == sums.None || run.Sum == sums.Zero && withZeroes {
				if off >= mapped.Hi {
					if mapped, err = im.mapBlocks(off, x.Hi); err != nil {
						return record.Extent{}, err
					}
				}
				to = min(mapped.Hi, end)
				wanted = !mapped.Hole
			}
			switch {
			case wanted && found.Len() == 0:
				found = record.Extent{Lo: off, Hi: to}
			case wanted:
				found.Hi = to
			case found.Len() > 0:
				return found, nil
			}
			if found.Len() >= longest {
				return record.Extent{Lo: found.Lo, Hi: (found.Lo + longest) &^ (BlockBytes - 1)}, nil
			}
			off = to
		}
	}
	return found, nil
}

// sumRuns yields the checksums of the blocks that x touches, in runs. For an image without a checksum table, it yields
// one run of sums.None.
func (im *Image) sumRuns(x record.Extent) iter.Seq[sums.Run] {
	lo, hi := blocksOf(x.Lo, x.Len())
	if im.sums == nil {
		return slices.Values([]sums.Run{{Lo: lo, Hi: hi, Sum: sums.None}})
	}
	return im.sums.Runs(lo, hi)
}

// mapBlocks returns the hole or run of data that begins at off, rounded to whole blocks. A block that is only partly a
// hole counts as data.
func (im *Image) mapBlocks(off, end int64) (Segment, error) {
	to, hole, err := im.disk.segment(off, end)
	if hole && to < end {
		to &^= BlockBytes - 1
	}
	if !hole || to <= off {
		hole = false
		to = min(end, widened(record.Extent{Hi: max(to, off+1)}, BlockBytes).Hi)
	}
	return Segment{Extent: record.Extent{Lo: off, Hi: to}, Hole: hole, Zero: hole}, err
}

// extentsIn returns, for a short range x, all extents that Stored would yield. The caller holds the stripe locks of x.
func (im *Image) extentsIn(x record.Extent) (list []record.Extent, err error) {
	for x.Len() > 0 {
		found, err := im.firstExtent(x, extentMax, true)
		if err != nil || found.Len() == 0 {
			return list, err
		}
		list = joined(list, found)
		x.Lo = found.Hi
	}
	return list, nil
}

// readExtents reads into p the extents that Stored would yield, and returns them. The caller holds the stripe locks.
func (im *Image) readExtents(p []byte, off int64) ([]record.Extent, error) {
	list, err := im.extentsIn(extentAt(p, off))
	if err != nil {
		return nil, err
	}
	im.request(list)
	var all *DamageError
	for _, x := range list {
		err := im.read(p[x.Lo-off:x.Hi-off], x.Lo)
		damage, damaged := errors.AsType[*DamageError](err)
		if err != nil && !damaged {
			return nil, err
		}
		all = all.with(damage)
	}
	if all != nil {
		return list, all
	}
	return list, nil
}

// request starts a readahead of all extents in list, so that reading them one by one does not wait for each. The caller
// holds a stripe lock.
func (im *Image) request(list []record.Extent) {
	d := im.osFile()
	if d == nil || d.memory || len(list) < 2 {
		return
	}
	list = slices.DeleteFunc(slices.Clone(list), im.bad.near)
	_ = im.await(func() error { // the reads that follow report a failing disk
		for _, x := range list {
			_ = unix.Fadvise(d.fd, x.Lo, x.Len(), unix.FADV_WILLNEED) // only advice
		}
		return nil
	})
}

// clearBetween zeroes the bytes of p that lie outside the ascending extents in list. p begins at image offset off.
func clearBetween(p []byte, off int64, list []record.Extent) {
	from := int64(0)
	for _, x := range list {
		clear(p[from : x.Lo-off])
		from = x.Hi - off
	}
	clear(p[from:])
}

// Writes returns the changes that store p at off. Blocks of zeroes become trims if trims is set, and are left out
// otherwise.
func Writes(p []byte, off int64, trims bool) (list []Change) {
	for x, zero := range blockrun.Zeroes(p, off) {
		if !zero {
			list = append(list, Change{Kind: record.KindWrite, Off: x.Lo, Len: x.Len(), Data: p[x.Lo-off : x.Hi-off]})
		} else if trims {
			list = append(list, Change{Kind: record.KindTrim, Off: x.Lo, Len: x.Len()})
		}
	}
	return list
}

// Differences returns the changes that turn the bytes have, which lie at off, into want. They leave equal blocks of blockBytes
// untouched, and blocks of zeroes become trims.
func Differences(have, want []byte, off, blockBytes int64) (list []Change) {
	for x, same := range blockrun.Equal(want, have, off, blockBytes) {
		if !same {
			list = append(list, Writes(want[x.Lo-off:x.Hi-off], x.Lo, true)...)
		}
	}
	return list
}
