package image

import (
	"errors"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: self-repair, and a scrub that compares the copies of a block
// does:       returns blocks together with their condition, and writes back those that match their sums (checksums)
// goes to:    package scrub

const (
	// mendsMax bounds the repairs within one read; after that the read returns the DamageError.
	mendsMax = 3
	// unsummedStep is how many bytes of the image Unsummed examines under one lock, during which writes to them wait.
	unsummedStep = 1 << 30
)

// readWithRepair calls read. If that finds damaged blocks, it has Options.Mend repair them and reads again, up to mendsMax
// times.
func (im *Image) readWithRepair(read func() error) error {
	for try := 0; ; try++ {
		err := read()
		if err == nil || im.repair == nil || try == mendsMax {
			return err
		}
		if damage, ok := errors.AsType[*DamageError](err); !ok || !im.repair(damage) {
			return err
		}
	}
}

// Findings is the result of Inspect.
type Findings struct {
	Damage   *DamageError    // nil if there is none
	Unsummed []record.Extent // blocks without a sum, ascending
	Stored   []record.Extent // the blocks that were read, ascending; the others are holes
}

// Inspect reads whole blocks into p, and checks them against their sums atomically. Wrong blocks are returned as they
// are, and unreadable ones as zeroes. Holes are zeroed without being read. With fromDisk it reads past the page cache,
// and tries the blocks again whose reads have failed lately.
func (im *Image) Inspect(p []byte, off int64, fromDisk bool) (found Findings, err error) {
	x := record.Extent{Lo: off, Hi: off + int64(len(p))}
	err = im.withReadLock("inspect", off, x.Len(), func() (err error) {
		if x != im.extentOf(blocksOf(off, x.Len())) {
			return ErrRange
		}
		found.Unsummed = im.unsummed(x)
		if found.Stored, err = im.extentsIn(x); err != nil {
			return err
		}
		clearBetween(p, off, found.Stored)
		if fromDisk && im.sums != nil {
			found.Damage = im.readFromDisk(p, off, found.Stored)
			return nil
		}
		im.request(found.Stored)
		for _, s := range found.Stored {
			part := p[s.Lo-off : s.Hi-off]
			if im.sums != nil {
				found.Damage = found.Damage.with(im.readBlocks(part, s.Lo, im.fetch))
			} else if err := im.disk.readAt(part, s.Lo); err != nil {
				return err
			}
		}
		return nil
	})
	return found, err
}

// readFromDisk reads the extents in list into p, which holds the image from offset off, and verifies their checksums.
// It bypasses the page cache and so gets no readahead, which is why it issues several reads in parallel. The caller
// holds the stripe locks.
func (im *Image) readFromDisk(p []byte, off int64, list []record.Extent) (all *DamageError) {
	damages := make([]*DamageError, len(list))
	readers := min(len(list), inspectorsMax)
	read := func(first int) {
		disk := uncached{im: im}
		defer disk.close()
		for i := first; i < len(list); i += readers {
			x := list[i]
			part := p[x.Lo-off : x.Hi-off]
			buf := part
			if im.osFile() != nil {
				buf = pageAligned(x.Len())
			}
			damages[i] = im.readBlocks(buf, x.Lo, disk.fetch)
			copy(part, buf)
		}
	}
	var others sync.WaitGroup
	for first := 1; first < readers; first++ {
		others.Go(func() { read(first) })
	}
	read(0)
	others.Wait()
	for _, damage := range damages {
		all = all.with(damage)
	}
	return all
}

// Unsummed returns the blocks without a checksum among the n bytes at off. After about countMax extents, a final extent
// covers the rest of the range.
func (im *Image) Unsummed(off, n int64, countMax int) (list []record.Extent, err error) {
	for end := off + n; off < end && err == nil; off += unsummedStep {
		if len(list) >= countMax {
			return joined(list, record.Extent{Lo: off, Hi: end}), nil
		}
		x := record.Extent{Lo: off, Hi: min(off+unsummedStep, end)}
		err = im.withReadLock("look up", x.Lo, x.Len(), func() error {
			for _, r := range im.unsummed(x) {
				list = joined(list, r)
			}
			return nil
		})
	}
	return list, err
}

// HasSum reports whether the block at off has a real checksum: neither sums.None nor sums.Bad. It also returns true if
// the lookup fails.
func (im *Image) HasSum(off int64) bool {
	list, err := im.Sums(nil, off, 1)
	return err != nil || list[0] != sums.None && list[0] != sums.Bad
}

// Restore writes p to the block at off if p matches the block's stored checksum, and reports whether it did. Because
// the checksum does not change, that is safe concurrently with Apply. The write is durable with the next Sync.
//
// p may also be the content that a block had before partial writes found it damaged. Restore then keeps the written
// bytes, and takes the others from p; see sums.Patch.
func (im *Image) Restore(p []byte, off int64) (done bool, err error) {
	newSum := false
	err = im.exclusively("restore", off, int64(len(p)), func(lo, hi int64) error {
		x := im.extentOf(lo, hi)
		if im.sums == nil || im.unsettled() || x.Lo != off || x.Len() != int64(len(p)) || hi != lo+1 {
			return nil
		}
		write, p := im.put, p
		if patch, _ := im.sums.Patch(lo); patch != nil {
			p = patch.Complete(p)
			if p == nil {
				return nil
			}
			write, newSum = im.putWithSums, true
		} else if im.sumOf(lo) != sums.Of(lo, p) {
			return nil
		}
		im.sumState.dropEdges(lo, hi)
		err := write("restore", p, off)
		done = err == nil
		return err
	})
	if done && newSum {
		err = im.syncSums()
	}
	return done, err
}

// Vouch stores the checksums of p for the whole blocks at off, which lack checksums and are known to hold p. The caller
// must ensure that Apply does not change these blocks. The checksums are durable with the next Sync.
func (im *Image) Vouch(p []byte, off int64) error {
	return im.withWriteLock("adopt", off, int64(len(p)), func(lo, hi int64) error {
		im.setSums(sums.Update{Lo: lo, Hi: hi, Sums: sumsOf(lo, p)})
		return nil
	})
}
