package apply

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the proof that a backup or a standby equals its volume. Does: adds up the checksums that the image's blocks
// had after one record, while later records are applied. Goes to: package archive, which compares the digests.
//
// A scan counts the blocks in ascending order. The applier counts a block itself if it is about to change that block
// before the scan has reached it. So no write waits for the whole scan.

const (
	// censusStepBytes is how much a scan reads in one step of the pacer, of checksums and of blocks that have none.
	censusStepBytes = 256 << 10
	// censusStallBytes is how much the applier reads for a census before one batch. Beyond it the census fails, so that
	// a trim of the whole volume does not stall the clients.
	censusStallBytes = 64 << 20
	// censusBlocksMax bounds the bad blocks of a census, beyond which it fails, and the partly overwritten blocks whose
	// earlier checksums it remembers.
	censusBlocksMax = 1 << 18
)

var (
	errImageUnsettled = errors.New("the image is being recovered, resynced or compared already")
	errCensusStalls   = errors.New("a client has trimmed much of the volume meanwhile")
	errManyBadBlocks  = errors.New("too many blocks of this server's copy are damaged")
)

// Census counts the checksums of the image as they were after the record Seq. It does not notice a repair that changes
// the image without a record.
type Census struct {
	ImageVersion
	size int64
	a    *Applier

	mu      sync.Mutex // guards the fields below; held while at most one range is read, or by the applier
	tally   *sums.Tally
	scanned bool
	bad     []int64
	earlier map[int64]sums.Sum // of the blocks that records after Seq have overwritten in part
	list    []sums.Sum         // scratch
	read    int64              // bytes
	err     error
}

// BeginCensus begins to count into tally the first sizeMax bytes of the image as they are now. The caller must call
// Close. An image has one census at a time.
func (a *Applier) BeginCensus(tally *sums.Tally, sizeMax int64) (*Census, error) {
	version := a.Pause()
	defer a.Resume()
	c := &Census{ImageVersion: version, size: min(sizeMax, a.img.Size()), a: a, tally: tally, earlier: map[int64]sums.Sum{}}
	if a.Applying() != version.Seq || a.img.Redoing() || !a.census.CompareAndSwap(nil, c) {
		return nil, errImageUnsettled
	}
	return c, nil
}

// Close ends the census.
func (c *Census) Close() { c.a.census.CompareAndSwap(c, nil) }

// Scan completes the tally, which then belongs to the caller again. It returns the blocks that are known to be bad, which
// it has counted as zeroes. gate may be nil.
func (c *Census) Scan(ctx context.Context, gate *pacer.Gate) (bad []int64, err error) {
	// A block that the walk skips as zeroes has either been zeroes since Seq, or the applier has counted it.
	next, stop := iter.Pull2(c.a.img.Data(record.Extent{Hi: c.size}, sums.RangeBytes/4))
	defer stop()
	for more := true; more && err == nil; {
		err = gate.Do(ctx, censusStepBytes, func() (err error) {
			for read := int64(0); read < censusStepBytes && err == nil; {
				var x record.Extent
				x, err, more = next()
				if !more || err != nil {
					break
				}
				c.mu.Lock()
				read += c.countLocked(x)
				err = c.err
				c.mu.Unlock()
			}
			return errors.Join(err, ctx.Err())
		})
	}
	if err == nil && c.a.ImageVersion().Resets != c.Resets {
		err = errImageUnsettled
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.scanned = true
	if err == nil {
		err = c.err
	}
	return c.bad, err
}

// SumOf returns the checksum that a block probably had after the record Seq. The result is wrong if a later record has
// overwritten all of the block.
func (c *Census) SumOf(block int64) sums.Sum {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sumLocked(block)
}

func (c *Census) sumLocked(block int64) sums.Sum {
	if s, changed := c.earlier[block]; changed {
		return s
	}
	if block*sums.BlockBytes >= c.size || c.loadLocked(block, block+1) != nil {
		return sums.None
	}
	return c.list[0]
}

// beforeApplying counts the blocks that recs are about to change. c may be nil.
func (c *Census) beforeApplying(recs []*record.Record) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	readMax := c.read + censusStallBytes
	for _, r := range recs {
		x := record.Extent{Lo: r.Offset, Hi: min(r.Offset+r.Length, c.size)}
		if !r.Kind.ChangesImage() || x.Lo >= x.Hi || c.err != nil {
			continue
		}
		for _, edge := range []int64{x.Lo, x.Hi} {
			if edge%sums.BlockBytes != 0 && len(c.earlier) < censusBlocksMax {
				c.earlier[edge/sums.BlockBytes] = c.sumLocked(edge / sums.BlockBytes)
			}
		}
		if !c.scanned {
			c.countAheadLocked(x, readMax)
		}
	}
}

// countAheadLocked counts all blocks that x touches, holes included.
func (c *Census) countAheadLocked(x record.Extent, readMax int64) {
	lo, hi := blocksOf(x)
	for data, err := range c.a.img.Data(c.extentOf(lo, hi), sums.RangeBytes) {
		if err == nil && c.read > readMax {
			err = errCensusStalls
		}
		if err != nil {
			c.err = err
			return
		}
		c.countLocked(data)
	}
	c.tally.CountZeroes(lo, hi)
}

// countLocked counts the uncounted blocks of x, and returns the bytes that it has read for that.
func (c *Census) countLocked(x record.Extent) int64 {
	before := c.read
	for lo, hi := range c.tally.Uncounted(blocksOf(x)) {
		if c.err == nil {
			c.err = c.loadLocked(lo, hi)
		}
		if c.err != nil {
			break
		}
		for i, s := range c.list {
			if s == sums.Bad {
				c.bad = append(c.bad, lo+int64(i))
			}
		}
		if len(c.bad) > censusBlocksMax {
			c.err = errManyBadBlocks
		}
		c.tally.Count(lo, c.list)
	}
	return c.read - before
}

// loadLocked sets c.list to the present checksums of the blocks [lo, hi). It reads the blocks that have none.
func (c *Census) loadLocked(lo, hi int64) (err error) {
	x := c.extentOf(lo, hi)
	c.list, err = c.a.img.Sums(c.list[:0], x.Lo, x.Len())
	c.read += 4 * (hi - lo)
	for err == nil {
		first := slices.Index(c.list, sums.None)
		if first < 0 {
			break
		}
		end := first
		for end < len(c.list) && c.list[end] == sums.None {
			end++
		}
		x = c.extentOf(lo+int64(first), lo+int64(end))
		p := record.Alloc(int(x.Len()))
		err = c.a.img.ReadUnchecked(p, x.Lo)
		sums.Append(c.list[:first], lo+int64(first), p) // in place
		record.Free(p)
		c.read += x.Len()
	}
	return err
}

func blocksOf(x record.Extent) (lo, hi int64) {
	return x.Lo / sums.BlockBytes, (x.Hi + sums.BlockBytes - 1) / sums.BlockBytes
}

func (c *Census) extentOf(lo, hi int64) record.Extent {
	return record.Extent{Lo: lo * sums.BlockBytes, Hi: min(hi*sums.BlockBytes, c.size)}
}
