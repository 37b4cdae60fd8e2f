package image

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: scrubbing and self-repair
// does:       checks, compares, replaces and forgets sums, concurrently with Apply
// goes to:    the table of sums
//
// Every range here is widened to whole blocks, unless the method says otherwise.

// UseSums makes the image keep and verify its sums (checksums) in t. Close then closes t. Call UseSums before any other
// use of the image. Without it, no block ever has a checksum.
func (im *Image) UseSums(t *sums.Table) {
	im.sums = t
	im.sumState = sumState{edges: map[int64]*edge{}, drafts: map[int64]*sums.Patch{}, suspects: map[int64]struct{}{}, doubted: map[int64]struct{}{}}
}

// SumsTable returns the table that was given to UseSums, or nil.
func (im *Image) SumsTable() *sums.Table { return im.sums }

// SumsStamp returns the stamp (see sums.Stamp) of the image's checksum table, as of the last Sync or later. It is 0
// without UseSums.
func (im *Image) SumsStamp() sums.Stamp {
	if im.sums == nil {
		return 0
	}
	return im.sums.Stamp()
}

// SumsLosses returns a counter that grows whenever blocks turn out to have lost their checksums.
func (im *Image) SumsLosses() int64 {
	if im.sums == nil {
		return 0
	}
	return im.sums.Losses()
}

// RenameSums renames the image's checksum files after the volume id, once a new volume has got one.
func (im *Image) RenameSums(id record.VolumeID) {
	im.syncing.Lock()
	defer im.syncing.Unlock()
	if im.sums != nil && im.failed() == nil {
		im.sums.Rename(id)
	}
}

// KnownBlank declares that the whole image was read and holds only zeroes. If no block has a checksum and nothing has
// been written since Open, all blocks get the checksum of zeroes.
func (im *Image) KnownBlank() {
	_ = im.withWriteLock("sum", 0, im.Size(), func(lo, hi int64) error { // after an error the blocks stay without checksums
		if im.sums != nil && im.sums.Digest(lo, hi).None == hi-lo && !im.sumState.used {
			im.sums.Set(sums.Update{Lo: lo, Hi: hi, Fill: sums.Zero})
		}
		return nil
	})
}

// ReadUnchecked is like ReadAt, but does not verify checksums. It is for a caller that judges the bytes itself.
func (im *Image) ReadUnchecked(p []byte, off int64) error {
	return im.withReadLock("read", off, int64(len(p)), func() error { return im.disk.readAt(p, off) })
}

// withReadLock calls look under the read locks of the n bytes at off, like reading. It also returns an error if the image
// has failed meanwhile.
func (im *Image) withReadLock(op string, off, n int64, look func() error) error {
	return cmp.Or(im.reading(op, off, n, look), im.failed())
}

// withWriteLock calls alter with exclusive access to the n bytes at off: no Apply runs, and reads of these bytes wait. alter
// receives their block numbers [lo, hi).
func (im *Image) withWriteLock(op string, off, n int64, alter func(lo, hi int64) error) error {
	return im.exclusively(op, off, n, func(lo, hi int64) error {
		im.sumState.dropEdges(lo, hi)
		return alter(lo, hi)
	})
}

// exclusively is withWriteLock for a caller that may change nothing. alter must drop the edges of the blocks that it changes.
func (im *Image) exclusively(op string, off, n int64, alter func(lo, hi int64) error) error {
	return im.patiently(func() error {
		im.changing.Lock()
		defer im.finishChange()
		s := stripesOf(off, n)
		im.locks.lock(s)
		defer im.locks.unlock(s)
		if err := im.readable(op, off, n); err != nil {
			return err
		}
		return alter(blocksOf(off, n))
	})
}

// setSums applies updates to the image's checksum table. It does nothing if the image has none.
func (im *Image) setSums(updates ...sums.Update) {
	if im.sums != nil {
		im.sums.Set(updates...)
	}
}

// Sums appends the stored checksum of each block of the n bytes at off to dst. It does not read the image.
func (im *Image) Sums(dst []sums.Sum, off, n int64) ([]sums.Sum, error) {
	err := im.withReadLock("look up", off, n, func() error {
		lo, hi := blocksOf(off, n)
		first := len(dst)
		for range hi - lo {
			dst = append(dst, sums.None)
		}
		if im.sums != nil {
			im.sums.Get(dst[first:], lo)
			for _, b := range im.sums.Patched(lo, hi) {
				dst[first+int(b-lo)] = sums.Bad
			}
		}
		return nil
	})
	return dst, err
}

// Digest returns one digest of the stored checksums of the n bytes at off, all taken at the same instant. It does not
// read the image, and holes take no time. Changes to the range wait, so ask for a few GiB of data at most.
func (im *Image) Digest(off, n int64) (d sums.Digest, err error) {
	err = im.withReadLock("look up", off, n, func() error {
		lo, hi := blocksOf(off, n)
		d.None = hi - lo
		if im.sums != nil {
			d = im.sums.Digest(lo, hi)
		}
		return nil
	})
	return d, err
}

// Adopt computes the missing checksums in the n bytes at off from the blocks' current content. They are durable with
// the next Sync. Unreadable blocks stay without a checksum, and are returned as a DamageError at the end. During crash
// recovery (see BeginRedo) it returns ErrRedo.
func (im *Image) Adopt(off, n int64) error {
	var damage *DamageError
	exclusive := func(op string, off, n int64, do func() error) error {
		return im.withWriteLock(op, off, n, func(_, _ int64) error { return do() })
	}
	err := im.walk("adopt", off, n, exclusive, func(x record.Extent, p []byte, disk *uncached) error {
		for _, r := range im.unsummed(x) {
			lo, hi := blocksOf(r.Lo, r.Len())
			if p == nil || im.sums == nil {
				im.setSums(sums.Update{Lo: lo, Hi: hi, Fill: sums.Zero})
				continue
			}
			unreadable := im.readBlocks(p[:r.Len()], r.Lo, disk.fetch)
			u := sums.Update{Lo: lo, Hi: hi, Sums: sumsOf(lo, p[:r.Len()])}
			damage = damage.with(unreadable)
			if unreadable != nil {
				for _, gap := range unreadable.Unreadable {
					for b, end := blocksOf(gap.Lo, gap.Len()); b < end; b++ {
						u.Sums[b-lo] = sums.None
					}
				}
			}
			im.sums.Set(u)
		}
		return nil
	})
	if err == nil && damage != nil {
		return im.wrap("adopt", record.Extent{Lo: off, Hi: off + n}, damage)
	}
	return err
}

// sumsOf returns the sums of the blocks in p, which begins at block number first.
func sumsOf(first int64, p []byte) (list []sums.Sum) {
	for block := range slices.Chunk(p, BlockBytes) {
		list = append(list, sums.Of(first+int64(len(list)), block))
	}
	return list
}

// unsummed returns the parts of x whose blocks have no checksum.
func (im *Image) unsummed(x record.Extent) (list []record.Extent) {
	if im.sums == nil {
		return []record.Extent{x}
	}
	for r := range im.sums.Runs(blocksOf(x.Lo, x.Len())) {
		if r.Sum == sums.None {
			list = joined(list, im.extentOf(r.Lo, r.Hi))
		}
	}
	return list
}

// walk divides the n bytes at off into pieces of whole blocks, and calls visit for each, inside guard, which takes the
// locks. For data, visit gets an unfilled buffer of the piece's size; for a hole, it gets nil.
func (im *Image) walk(op string, off, n int64, guard func(op string, off, n int64, do func() error) error,
	visit func(x record.Extent, p []byte, disk *uncached) error) error {
	if err := im.check(op, off, n); err != nil {
		return err
	}
	if im.Redoing() {
		return im.wrap(op, record.Extent{}, ErrRedo)
	}
	r := uncached{im: im}
	defer r.close()
	var buf []byte
	for rest := im.extentOf(blocksOf(off, n)); rest.Lo < rest.Hi; {
		// Choose the piece before guard locks it, so that data locks only a few stripes, and a hole of any length takes
		// one step.
		x := record.Extent{Lo: rest.Lo, Hi: min(rest.Hi, rest.Lo+scanBuffer)}
		if to, hole, err := im.segmentLocked(x.Lo, x.Hi); err != nil {
			return err
		} else if hole && to == x.Hi {
			if to, hole, err = im.segmentLocked(x.Lo, rest.Hi); err == nil && hole {
				x.Hi = max(x.Hi, to/BlockBytes*BlockBytes)
			}
		}
		err := guard(op, x.Lo, x.Len(), func() error {
			to, hole, err := im.segment(x.Lo, x.Hi)
			if whole := im.extentOf(0, to/BlockBytes).Hi; err == nil && hole && (to == x.Hi || whole > x.Lo) {
				if to < x.Hi {
					x.Hi = whole
				}
				return visit(x, nil, nil)
			}
			x.Hi = min(x.Hi, x.Lo+scanBuffer)
			if err == nil {
				x.Hi = min(x.Hi, im.extentOf(blocksOf(x.Lo, to-x.Lo)).Hi)
			}
			if buf == nil {
				buf = pageAligned(min(rest.Len(), scanBuffer))
			}
			return visit(x, buf[:x.Len()], &r)
		})
		if err != nil {
			return err
		}
		rest.Lo = x.Hi
	}
	return nil
}

// uncached reads an image with O_DIRECT, because a cached page would hide a bad sector. That also avoids evicting the
// clients' pages. It falls back to the page cache.
type uncached struct {
	im     *Image
	direct *file
	of     *file // the backing store that direct was opened for
}

// readAt reads p from off, bypassing the page cache if it can. The caller must hold a stripe lock or im.changing, so
// that the image stays open.
func (u *uncached) readAt(p []byte, off int64) error {
	d := u.im.osFile()
	if d != u.of { // the first call, or the image has moved to another disk
		u.close()
		u.direct = nil
	}
	if d != nil && d != u.of {
		u.of = d
		if f, err := u.im.reopen(d, os.O_RDONLY|unix.O_DIRECT); err == nil {
			u.direct = &file{f: f, fd: int(f.Fd())}
		}
	}
	if u.direct != nil {
		if err := u.readDirect(p, off); !errors.Is(err, unix.EINVAL) {
			return err
		}
	}
	if d != nil {
		_ = u.im.await(func() error { return unix.Fadvise(d.fd, off, int64(len(p)), unix.FADV_DONTNEED) }) // only advice
	}
	return u.im.disk.readAt(p, off)
}

func (u *uncached) readDirect(p []byte, off int64) error {
	direct := u.direct
	read := func(p []byte, off int64) error {
		for i := 0; i < len(p); i += BlockBytes {
			p[i] = 0 // touch each page, or btrfs would read through the page cache into the unmapped memory
		}
		return direct.readAt(p, off)
	}
	if u.im.Guarded() {
		return u.im.readAside(p, pageAligned(int64(len(p))), off, read)
	}
	return read(p, off)
}

func (u *uncached) close() {
	if u.direct != nil {
		u.im.closeSecond(u.direct.f)
	}
}

// reopen returns a second descriptor of the image's file.
func (im *Image) reopen(d *file, flags int) (*os.File, error) {
	return ask(im, func() (*os.File, error) { return os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", d.fd), flags, 0) })
}

// closeSecond closes a read-only descriptor from reopen. It does not wait for a disk that has been given up.
func (im *Image) closeSecond(f *os.File) {
	if d, ok := im.backing().(*guarded); ok {
		_ = d.guard.Finish(func() { f.Close() })
		return
	}
	f.Close()
}

// Repair durably replaces whole blocks and their checksums. data must be their content after the last applied change,
// so the caller must ensure that Apply does not change them. data may end in a short block at the volume's end. After
// ErrNoSpace the blocks may still be damaged, but the image works.
func (im *Image) Repair(off int64, data []byte) error {
	x := record.Extent{Lo: off, Hi: off + int64(len(data))}
	err := im.withWriteLock("repair", off, x.Len(), func(lo, hi int64) error {
		if x != im.extentOf(lo, hi) {
			return im.wrap("repair", x, fmt.Errorf("%w: the range must consist of whole blocks", ErrRange))
		}
		return im.putWithSums("repair", data, off)
	})
	if err != nil {
		return err
	}
	return im.syncSums()
}

// putWithSums writes whole blocks, and gives them the checksums of data. The caller has exclusive access to them.
func (im *Image) putWithSums(op string, data []byte, off int64) error {
	if err := im.put(op, data, off); err != nil {
		return err
	}
	if err := im.flush(); err != nil { // sync the data before its checksum, because no journal record could redo a lost repair
		return err
	}
	lo, hi := blocksOf(off, int64(len(data)))
	im.setSums(sums.Update{Lo: lo, Hi: hi, Sums: sumsOf(lo, data)})
	return nil
}

// MarkBad durably marks the blocks of the n bytes at off as known bad: reads fail until they are written again.
func (im *Image) MarkBad(off, n int64) error { return im.fillSums("mark", off, n, sums.Bad) }

// Forget durably removes the checksums of the blocks of the n bytes at off, for content that was changed on purpose.
func (im *Image) Forget(off, n int64) error { return im.fillSums("forget", off, n, sums.None) }

func (im *Image) fillSums(op string, off, n int64, s sums.Sum) error {
	err := im.withWriteLock(op, off, n, func(lo, hi int64) error {
		im.setSums(sums.Update{Lo: lo, Hi: hi, Fill: s})
		return nil
	})
	if err != nil {
		return err
	}
	return im.syncSums()
}

// syncSums makes the checksum table durable, without syncing the image's data.
func (im *Image) syncSums() error {
	im.changing.Lock()
	defer im.changing.Unlock()
	if err := im.failed(); err != nil {
		return err
	}
	if im.sums != nil {
		im.sums.Sync()
	}
	return nil
}
