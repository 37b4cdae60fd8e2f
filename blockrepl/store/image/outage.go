package image

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: whatever is about to give up an unreadable block: a snapshot's old content, a partial write, the rest of a
//             file system's record, the end of a redo, or a repair that finds no copy
// does:       tells a bad sector from a disk that fails its reads for a while, as during a reset of its controller
// goes to:    the caller, which reads again, or may give the block up; or the image fails
//
// A block is given up only once it has stayed unreadable for several tries, between which the disk has read other blocks.
// Until then the caller waits, as it would for a disk that hangs. It holds no lock meanwhile.

// unconfirmedError interrupts a change that would give up blocks whose failure may yet pass. See patiently.
type unconfirmedError struct{ blocks repair.Set }

func (e *unconfirmedError) Error() string {
	return fmt.Sprintf("the disk cannot read %s at present", e.blocks[0])
}

// Is matches ErrNoSpace, because the readers of a half-applied change must wait in the same way.
func (e *unconfirmedError) Is(target error) bool { return target == ErrNoSpace }

// mayGiveUp returns an *unconfirmedError unless Confirm has found all the blocks to be bad.
func (im *Image) mayGiveUp(blocks repair.Set) error {
	if len(blocks.Without(im.bad.current().confirmed...)) > 0 {
		return &unconfirmedError{blocks}
	}
	return nil
}

// patiently calls change, which takes the image's locks. If that is interrupted by unreadable blocks, it confirms them
// and calls change again.
func (im *Image) patiently(change func() error) error {
	for try := 0; ; try++ {
		err := change()
		doubt, interrupted := errors.AsType[*unconfirmedError](err)
		switch {
		case !interrupted:
			return err
		case try == interruptionsMax:
			return im.fail("read", doubt.blocks[0], errors.New("the disk keeps failing reads"))
		}
		if _, err := im.Confirm(doubt.blocks); err != nil {
			return err
		}
	}
}

// Confirm waits until each of the blocks is either readable or known to be a bad sector, and returns the bad ones. If the
// whole disk fails its reads for outageTries, the image fails, and nothing is given up.
func (im *Image) Confirm(blocks repair.Set) (bad repair.Set, err error) {
	if im.mayGiveUp(blocks) == nil {
		return blocks, nil
	}
	for try, worked := 0, 0; ; try++ {
		damage, err := im.readAgain(blocks)
		if err != nil || damage == nil {
			return nil, err
		}
		blocks = damage.Unreadable
		others, err := im.readOthers(blocks)
		switch {
		case err != nil:
			return nil, err
		case try == outageTries && others.diskFails():
			return nil, im.fail("read", blocks[0], fmt.Errorf("the disk fails reads all over the image: %w", damage.Cause))
		case try == outageTries, worked == sectorTries && others.diskWorks():
			im.bad.confirm(blocks, damage.Cause)
			return blocks, nil
		case others.diskWorks():
			worked++
		default:
			worked = 0
		}
		time.Sleep(rereadPause)
	}
}

// readAgain asks the disk itself for the blocks, and returns those that are still unreadable, or nil. It first tests the
// disk with an fsync, so that a dead one fails the image at once.
func (im *Image) readAgain(blocks repair.Set) (damage *DamageError, err error) {
	im.syncing.Lock()
	err = im.flush()
	im.syncing.Unlock()
	disk := uncached{im: im}
	defer disk.close()
	for _, x := range blocks {
		for off := x.Lo; off < x.Hi && err == nil; off += scanBuffer {
			n := min(x.Hi-off, scanBuffer)
			err = im.before(off, n, func() error {
				damage = damage.with(disk.fetch(pageAligned(n), off))
				return nil
			})
		}
	}
	return damage, cmp.Or(err, im.failed())
}

// readings counts the outcomes of readOthers. A block of zeroes counts as neither, because it may not come from the disk.
type readings struct{ good, failed int }

func (r readings) diskFails() bool { return r.failed >= otherPlaces/2 || r.failed > 0 && r.good == 0 }
func (r readings) diskWorks() bool { return r.good > 0 && !r.diskFails() }

// readOthers reads blocks all over the image and next to the bad ones, past the page cache.
func (im *Image) readOthers(bad repair.Set) (r readings, err error) {
	unit := im.recordBytes()
	var failing repair.Set
	for _, x := range bad {
		failing = failing.With(widened(x, unit))
	}
	places := []record.Extent{{Lo: max(0, failing[0].Lo-BlockBytes), Hi: failing[0].Lo}, {Lo: failing[0].Hi, Hi: im.Size()}}
	_, count := blocksOf(0, im.Size())
	for i := range int64(otherPlaces) {
		places = append(places, im.extentOf(count*i/otherPlaces, count*(i+1)/otherPlaces))
	}
	disk := uncached{im: im}
	defer disk.close()
	buf := pageAligned(BlockBytes)
	var read []int64
	for _, place := range places {
		x, ok := im.firstDataIn(repair.Set{place}.Without(failing...))
		if !ok || slices.Contains(read, x.Lo) {
			continue
		}
		read = append(read, x.Lo)
		if p := buf[:x.Len()]; im.before(x.Lo, x.Len(), func() error { return disk.readAt(p, x.Lo) }) != nil {
			r.failed++
		} else if !record.IsZero(p) {
			r.good++
		}
	}
	return r, im.failed()
}

// firstDataIn returns the first block within places that is not known to be a hole.
func (im *Image) firstDataIn(places repair.Set) (block record.Extent, ok bool) {
	for _, x := range places {
		if x.Len() <= 0 {
			continue
		}
		_ = im.before(x.Lo, x.Len(), func() error { // the read of the block reports a failure
			to, hole, err := im.disk.segment(x.Lo, x.Hi)
			if err == nil && hole {
				x.Lo = to
			}
			return nil
		})
		if x.Len() > 0 {
			return im.extentOf(blocksOf(x.Lo, 1)), true
		}
	}
	return block, false
}
