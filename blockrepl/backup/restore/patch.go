package restore

import (
	"context"
	"iter"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a standby, which holds an earlier state of the volume. Does: fetches the packs in which a base differs
// from that state. Goes to: the standby's content.

// Content is the existing volume that a Patcher reads and changes. Its Resize must ignore a size that it has already.
type Content interface {
	Sink
	Size() int64
	// Read reads len(p) bytes at off. If zero is set, the range is all zeroes and p is undefined.
	Read(ctx context.Context, p []byte, off int64) (zero bool, err error)
	// Data yields, in ascending order, the extents within a range that may hold data.
	Data(ctx context.Context, within record.Extent) iter.Seq2[record.Extent, error]
}

// Patcher changes an existing volume into a state from the archive, and writes only what differs. Nobody else may write
// to the volume meanwhile. A Patcher is not safe for concurrent use, and must not be used after an error of the volume.
type Patcher struct {
	To Content
	// ChangesSince, if set, returns the changes of the content after a record of the given volume, or nil if the content
	// is not that volume's.
	ChangesSince func(record.VolumeID, epochs.Position) archive.Changes
}

// Replay applies an archived record to the volume.
func (p *Patcher) Replay(r *record.Record) error { return apply(p.To, r, new(p.To.Size())) }

// Patch makes the volume equal to the base of a plan, and reads only the packs that differ. A volume that is larger
// than the base ends in zeroes. progress receives the bytes of the base that are done.
//
// has is zero, or the number of a record whose state the volume holds exactly, and for which Plan.Continues is true.
// The layers up to that number then need no comparison.
func (p *Patcher) Patch(ctx context.Context, plan *Plan, has record.Seq, progress func(done int64)) error {
	var kin kinship
	if base := plan.Base; has == 0 {
		kin = p.kinshipWith(ctx, base)
	}
	return p.patch(ctx, plan, has, kin, progress)
}

// patch is Patch for a caller that knows in which blocks the volume may differ from the base.
func (p *Patcher) patch(ctx context.Context, plan *Plan, has record.Seq, kin kinship, progress func(done int64)) error {
	base := plan.Base
	if base.Size > p.To.Size() {
		if err := p.To.Resize(base.Size); err != nil {
			return err
		}
	}
	if rest := p.To.Size() - base.Size; rest > 0 {
		if err := p.To.Zero(base.Size, rest); err != nil {
			return err
		}
	}
	r := plan.Archive.OpenBase(base)
	data := dataFinder{to: p.To}
	zero := func(x record.Extent) error {
		lo, err := data.firstIn(ctx, x)
		if err != nil || lo == x.Hi {
			return err
		}
		return p.To.Zero(lo, x.Hi-lo)
	}
	out := joiner{write: func(b []byte, off int64) (err error) {
		for x, isZero := range blockrun.Zeroes(b, off) {
			if isZero {
				err = zero(x)
			} else {
				err = p.To.Write(b[x.Lo-off:x.Hi-off], x.Lo)
			}
			if err != nil {
				return err
			}
		}
		progress(off)
		return nil
	}}
	err := r.Stream(ctx, p.differing(ctx, r, has, kin), func(x archive.Piece, content []byte) error {
		if content != nil {
			return out.add(content, x.Lo)
		}
		if err := out.flush(); err != nil {
			return err
		}
		return zero(x.Extent)
	})
	if err == nil {
		err = out.flush()
	}
	if err == nil {
		progress(base.Size)
	}
	return err
}

// differing yields the pieces of a base that the volume may lack.
func (p *Patcher) differing(ctx context.Context, r *archive.BaseReader, has record.Seq, kin kinship) iter.Seq2[archive.Piece, error] {
	return func(yield func(archive.Piece, error) bool) {
		type verdict struct {
			pack *archive.Pack
			same bool
		}
		last := make([]verdict, len(r.Layers))
		c := packComparer{data: dataFinder{to: p.To}, key: r.Archive.Key}
		for x, err := range kin.narrow(r.Pieces(ctx, record.Extent{Hi: r.Size})) {
			if err == nil && has > 0 && len(r.Layers) > 0 && r.Layers[x.Layer].Number <= has {
				continue
			}
			if err == nil && x.Pack != nil && last[x.Layer].pack != x.Pack {
				v := verdict{pack: x.Pack}
				// If the volume's state is known, a newer pack of scattered blocks is downloaded without a comparison.
				// It holds only blocks that have changed, and comparing would cost a read for each.
				if (has == 0 || len(x.Pack.Runs) == 1) && !kin.differs(x) {
					v.same, err = c.isPresent(ctx, x)
				}
				last[x.Layer] = v
			}
			if err == nil && x.Pack != nil && last[x.Layer].same {
				continue
			}
			if !yield(x, err) || err != nil {
				return
			}
		}
	}
}

// packComparer checks whether a volume already holds a pack's content, by hashing the volume's bytes and comparing the
// pack's checksum.
type packComparer struct {
	data dataFinder
	key  archive.Key
	buf  []byte
}

// isPresent reports whether the volume holds the whole pack of a piece. The pieces must ascend.
func (c *packComparer) isPresent(ctx context.Context, x archive.Piece) (bool, error) {
	if lo, err := c.data.firstIn(ctx, x.Extent); err != nil || lo == x.Hi {
		return false, err
	}
	if c.buf == nil {
		c.buf = make([]byte, archive.ChunkBytes)
	}
	for _, r := range x.Pack.Runs {
		if r.Zero {
			continue
		}
		into := c.buf[r.At:][:r.Len()]
		zero, err := c.data.to.Read(ctx, into, r.Lo)
		if err != nil {
			return false, err
		}
		if zero {
			clear(into)
		}
	}
	return c.key.IsNamed(c.buf[:x.Pack.Bytes], x.Pack.Sum), nil
}

// dataFinder finds a volume's data in ascending ranges. It asks the volume once for a whole hole.
type dataFinder struct {
	to   Content
	next record.Extent // the data extent that the last call of Data found; empty at the end of the volume
}

// firstIn returns the offset of the first data in x, or x.Hi.
func (f *dataFinder) firstIn(ctx context.Context, x record.Extent) (int64, error) {
	if f.next.Hi <= x.Lo {
		size := f.to.Size()
		f.next = record.Extent{Lo: size, Hi: size}
		for found, err := range f.to.Data(ctx, record.Extent{Lo: x.Lo, Hi: size}) {
			if err != nil {
				return 0, err
			}
			f.next = found
			break
		}
	}
	return min(max(f.next.Lo, x.Lo), x.Hi), nil
}
