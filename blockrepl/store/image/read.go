package image

import (
	"cmp"
	"errors"

	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: an NBD read, once the image holds every write that it must see
// does:       locks the stripes of the extent, and reads it
// goes to:    the reply

// Rejected: sending replies straight from a memory mapping of the image. That is 10 to 30 % faster, but the locks would
// be held while the reply is sent, and a page may turn out to be unreadable halfway through.

// ReadAt fills p from off. It waits for a group of changes that is being applied
// to the same stripes, for the disk, and for Options.Mend.
func (im *Image) ReadAt(p []byte, off int64) error {
	return im.readWithRepair(func() error {
		return im.reading("read", off, int64(len(p)), func() error { return im.read(p, off) })
	})
}

// ReadUnlessHole is like ReadAt, but returns true and leaves p untouched if the whole extent is a hole.
func (im *Image) ReadUnlessHole(p []byte, off int64) (hole bool, err error) {
	err = im.readWithRepair(func() error {
		stored, err := im.readPiece("read", p, off)
		hole = err == nil && len(stored) == 0
		return err
	})
	return hole, err
}

// ReadSparse fills p like ReadAt, but zeroes the parts of p that are holes instead of reading them. It is for callers
// that copy an image.
func (im *Image) ReadSparse(p []byte, off int64) error {
	hole, err := im.ReadUnlessHole(p, off)
	if hole {
		clear(p)
	}
	return err
}

// ReadNow is ReadAt for callers that must not block. It returns false if it would have to wait for a lock or the
// disk, if it finds damage, and always for a custom File. The content of p is then undefined, and the caller must use
// ReadAt where it may block.
func (im *Image) ReadNow(p []byte, off int64) (bool, error) {
	if len(p) > readNowMax {
		return false, nil
	}
	s := stripesOf(off, int64(len(p)))
	if !im.locks.tryRLock(s) {
		return false, nil
	}
	defer im.locks.runlock(s)
	if err := im.readable("read", off, int64(len(p))); err != nil {
		return false, err
	}
	ok, err := im.readNow(p, off)
	if err != nil {
		return false, im.wrap("read", record.Extent{Lo: off, Hi: off + int64(len(p))}, err)
	}
	return ok, nil
}

// ReadBefore is ReadAt for the caller of Apply, to read data that it is about to overwrite. It works even while changes
// that a full disk left half applied block other reads. It first passes damage to Options.OnDamage and reads again,
// except during a redo or after such changes, when intact blocks may differ from their checksums.
//
// The unreadable blocks of a DamageError are bad sectors: ReadBefore waits for a failure that passes. See Confirm.
func (im *Image) ReadBefore(p []byte, off int64) error {
	read := func() error { return im.before(off, int64(len(p)), func() error { return im.read(p, off) }) }
	err := read()
	damage, damaged := errors.AsType[*DamageError](err)
	if !damaged {
		return err
	}
	if im.onDamage != nil && !im.Redoing() && im.halt.Load() == nil {
		im.onDamage(damage, true)
	}
	return im.patiently(func() error {
		err := read()
		if damage, ok := errors.AsType[*DamageError](err); ok {
			return cmp.Or(im.mayGiveUp(damage.Unreadable), err)
		}
		return err
	})
}

// SegmentBefore returns the end of the run of data or the hole that starts at off, at most end. Like ReadBefore, it
// works even while half-applied changes block other reads.
func (im *Image) SegmentBefore(off, end int64) (to int64, hole bool, err error) {
	err = im.before(off, end-off, func() (err error) {
		to, hole, err = im.segment(off, end)
		return err
	})
	return to, hole, err
}

func (im *Image) before(off, n int64, look func() error) error {
	s := stripesOf(off, n)
	im.locks.rlock(s)
	defer im.locks.runlock(s)
	if err := im.failed(); err != nil {
		return err
	}
	if err := im.check("read", off, n); err != nil {
		return err
	}
	if err := look(); err != nil {
		return im.wrap("read", record.Extent{Lo: off, Hi: off + n}, err)
	}
	return nil
}

// reading calls look under the read locks of the n bytes at off, so that they cannot change. It returns an error
// instead if they may not be read; see readable.
func (im *Image) reading(op string, off, n int64, look func() error) error {
	s := stripesOf(off, max(n, 1))
	im.locks.rlock(s)
	defer im.locks.runlock(s)
	if err := im.readable(op, off, n); err != nil {
		return err
	}
	if err := look(); err != nil {
		return im.wrap(op, record.Extent{Lo: off, Hi: off + n}, err)
	}
	return nil
}

// readable returns an error if the image has halted, or if the n bytes at off are withheld or outside the volume. The
// caller must hold their stripe locks, or Close could intervene.
func (im *Image) readable(op string, off, n int64) error {
	if h := im.halt.Load(); h != nil {
		return h.err
	}
	if err := im.checkWithheld(op, record.Extent{Lo: off, Hi: off + n}); err != nil {
		return err
	}
	return im.check(op, off, n)
}
