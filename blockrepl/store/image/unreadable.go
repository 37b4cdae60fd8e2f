package image

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: every read of whole blocks
// does:       finds the blocks that the disk cannot read, and asks it for each as rarely as possible
// goes to:    damage.go, which checks the others against their sums
//
// A disk may take seconds to give a sector up. The page cache reads whole folios, so through it one bad sector also
// fails hundreds of neighbours, and each of them asks the disk for that sector again. After a failure, the surroundings
// are therefore read past the page cache, and the bad blocks are left out.

// badBlocks remembers the blocks whose reads have failed lately. Forgetting one is always safe.
type badBlocks struct {
	known atomic.Pointer[knownBad] // nil if there are none
	mu    sync.Mutex               // serializes the changes of known

	// searching is held from a failed read until its unreadable blocks are identified, so that concurrent readers do
	// not each repeat that slow search.
	searching sync.Mutex
}

// knownBad is an immutable set of unreadable blocks, which is remembered until a deadline.
type knownBad struct {
	blocks    repair.Set
	confirmed repair.Set // the bad sectors that Image.Confirm has found
	cause     error      // of the latest failure
	until     time.Time
}

// current returns the blocks that are known to be unreadable. It returns none once the last failure is older than
// badKept.
func (b *badBlocks) current() knownBad {
	if k := b.known.Load(); k != nil && time.Now().Before(k.until) {
		return *k
	}
	return knownBad{}
}

// near reports whether x is so close to a known unreadable block that the page cache may read that block along with x.
func (b *badBlocks) near(x record.Extent) bool {
	return b.current().blocks.Overlaps(widened(x, folioMax))
}

// replace forgets the unreadable blocks that x touches, and then remembers those in found.Unreadable. found may be nil.
func (b *badBlocks) replace(x record.Extent, found *DamageError) {
	if found == nil && b.known.Load() == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	k := b.current()
	x = widened(x, BlockBytes)
	if k.blocks.Overlaps(x) {
		k.blocks = k.blocks.Without(x)
	}
	readable := repair.Set{x}
	if found != nil {
		if len(k.blocks) >= badExtentsMax {
			k.blocks = nil
		}
		k = knownBad{k.blocks.With(found.Unreadable...), k.confirmed, found.Cause, time.Now().Add(badKept)}
		readable = readable.Without(found.Unreadable...)
	}
	k.confirmed = k.confirmed.Without(readable...)
	if len(k.blocks) == 0 && len(k.confirmed) == 0 {
		b.known.Store(nil)
	} else {
		b.known.Store(&k)
	}
}

// confirm remembers that blocks are bad sectors, until they are written or a read of them succeeds.
func (b *badBlocks) confirm(blocks repair.Set, cause error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	k := b.current()
	if len(k.confirmed) >= badExtentsMax {
		k.confirmed = nil
	}
	b.known.Store(&knownBad{k.blocks, k.confirmed.With(blocks...), cause, time.Now().Add(badKept)})
}

// widened rounds the start of x down, and its end up, to multiples of unit.
func widened(x record.Extent, unit int64) record.Extent {
	return record.Extent{Lo: x.Lo / unit * unit, Hi: (x.Hi + unit - 1) / unit * unit}
}

// around rounds x outwards to multiples of unit, but not beyond the volume's end.
func (im *Image) around(x record.Extent, unit int64) record.Extent {
	x = widened(x, unit)
	return record.Extent{Lo: x.Lo, Hi: min(x.Hi, im.Size())}
}

func extentAt(p []byte, off int64) record.Extent {
	return record.Extent{Lo: off, Hi: off + int64(len(p))}
}

// fetch reads whole blocks into p, through the page cache unless unreadable blocks are near. It returns the unreadable
// blocks, and fills them with zeroes in p. The caller holds a stripe lock or im.changing.
func (im *Image) fetch(p []byte, off int64) *DamageError {
	x := extentAt(p, off)
	if im.bad.near(x) {
		return im.fetchAside(p, off, false)
	}
	if im.disk.readAt(p, off) == nil {
		return nil
	}
	im.bad.searching.Lock()
	defer im.bad.searching.Unlock()
	unreadable := im.fetchAside(p, off, !im.bad.near(x))
	if !im.bad.near(x) && im.osFile() != nil {
		im.search(im.around(x, folioMax)) // an unreadable neighbour may have failed the read, and would fail the next one too
	}
	im.evict([]record.Extent{x})
	return unreadable
}

// fetchAside reads whole blocks like fetch, but bypasses the page cache. failed means that a read of all of p has just
// failed, so that p is read block by block.
func (im *Image) fetchAside(p []byte, off int64, failed bool) *DamageError {
	u := uncached{im: im}
	buf := pageAligned(int64(len(p)))
	defer u.close()
	defer copy(p, buf)
	return u.salvage(buf, off, failed, im.readCached)
}

// readCached reads a block only if it is in the page cache, which may still hold the last good bytes of an unreadable
// block. It checks with mincore first, because even a non-blocking read starts a readahead.
func (im *Image) readCached(p []byte, off int64) bool {
	d := im.osFile()
	if d == nil {
		return false
	}
	if some, err := d.anyCached(off, 1); !some || err != nil {
		return false
	}
	done, _ := im.disk.readNow(p, off) // after an error, the block still counts as unreadable
	return done
}

// search reads x past the page cache, and returns its unreadable blocks. It does not ask the disk again for blocks that
// are known to be unreadable.
func (im *Image) search(x record.Extent) (unreadable *DamageError) {
	u := uncached{im: im}
	buf := pageAligned(min(x.Len(), scanBuffer))
	defer u.close()
	for off := x.Lo; off < x.Hi && im.failed() == nil; off += scanBuffer {
		unreadable = unreadable.with(u.salvage(buf[:min(x.Hi-off, scanBuffer)], off, false, func([]byte, int64) bool { return false }))
	}
	return unreadable
}

// fetch reads whole blocks like Image.fetch, but always from the disk itself. It also tries each known unreadable block
// once more, because a failure may be temporary. p must be aligned to a page.
func (u *uncached) fetch(p []byte, off int64) *DamageError { return u.salvage(p, off, false, nil) }

// salvage reads as much of p as the disk allows, and returns the unreadable blocks, which it zeroes. It reads known
// unreadable blocks one by one, and each range between them in one call. A range that fails is read block by block, and
// so is all of p if failed is set. If instead is not nil, it is asked for the known unreadable blocks in place of the
// disk.
func (u *uncached) salvage(p []byte, off int64, failed bool, instead func(b []byte, at int64) bool) (unreadable *DamageError) {
	x := extentAt(p, off)
	bad := &u.im.bad
	known := bad.current()
	streak := 0
	for at := x.Lo; at < x.Hi; {
		end, isKnown := known.run(at, x.Hi)
		if !isKnown && !failed && streak < unreadableMax && end-at > BlockBytes && u.readAt(p[at-off:end-off], at) == nil {
			at = end
			streak = 0
			continue
		}
		var fresh *DamageError
		run := record.Extent{Lo: at, Hi: end}
		asks := !isKnown || instead == nil
		for ; at < end; at += BlockBytes {
			b := p[at-off : min(at+BlockBytes, end)-off]
			err := known.cause
			switch {
			case !asks && instead(b, at):
				err = nil
			case !asks:
			case streak >= unreadableMax && at/BlockBytes%unreadableMax != 0:
				err = cmp.Or(fresh, unreadable).Cause
			default:
				err = u.readAt(b, at)
			}
			if err == nil {
				streak = 0
				continue
			}
			clear(b)
			fresh = fresh.with(&DamageError{Unreadable: []record.Extent{extentAt(b, at)}, Cause: err})
			streak++
		}
		if asks {
			bad.replace(run, fresh)
		}
		unreadable = unreadable.with(fresh)
	}
	return unreadable
}

// run reports whether the block at off is known to be unreadable, and returns the offset at which that changes, at most
// end.
func (k knownBad) run(off, end int64) (to int64, bad bool) {
	switch next := k.blocks.Within(record.Extent{Lo: off, Hi: end}); {
	case len(next) == 0:
		return end, false
	case next[0].Lo > off:
		return next[0].Lo, false
	default:
		return min(widened(next[0], BlockBytes).Hi, end), true // the volume may have grown past a short last block
	}
}
