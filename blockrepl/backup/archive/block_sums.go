package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the bytes of each pack and record that is uploaded. Does: stores the checksums of their blocks, which take
// a thousandth of the space. Goes to: compare.go, which then need not download the data.
//
// No backup depends on these objects, because they can be computed from the data again. That is how an archive of
// release 0.5.0 gets them. The content of each begins with the version, a byte 1. Then follows:
//
//	sums/PAGE             a sum list of the runs in that page of a layer's index
//	sums/CHUNK-SUM        the same for up to 256 chunks of a base of version 1, from CHUNK on
//	sums/TO-FROM-SUM      for each of some log segments: its name and its sum list, each after its uvarint length
//	sums/CHUNK-base-SUM   the digests of a base (base_digests.go)
//
// A sum list has for each extent: the uvarint number of its record, or 0; its uvarint offset; a uvarint
// 2 * length + (1 for zeroes); and, unless it is zeroes, a u32 sums.Sum for each block that it covers whole.

const (
	sumsDir          = "sums"
	sumsVersion      = 1
	kindSums    kind = 20
	// sumsSettle is how much older than the newest object in sumsDir an object must be before pruning believes that its
	// chunk is gone, and not merely missing from a listing that lags.
	sumsSettle = time.Hour
)

// sumList is the encoded checksums of some extents.
type sumList []byte

// summedExtent is an entry of a sumList.
type summedExtent struct {
	record.Extent
	seq  record.Seq
	zero bool
	sums []byte
}

// wholeBlocks returns the blocks [lo, hi) that x covers whole.
func wholeBlocks(x record.Extent) (lo, hi int64) {
	lo = (x.Lo + blockBytes - 1) / blockBytes
	return lo, max(lo, x.Hi/blockBytes)
}

// with appends the extent x, whose content is p, or zeroes if p is nil. p may end within the last block.
func (l sumList) with(seq record.Seq, x record.Extent, p []byte) sumList {
	l = binary.AppendUvarint(l, uint64(seq))
	l = binary.AppendUvarint(l, uint64(x.Lo))
	if p == nil {
		return binary.AppendUvarint(l, uint64(x.Len())<<1|1)
	}
	l = binary.AppendUvarint(l, uint64(x.Len())<<1)
	for block, end := wholeBlocks(x); block < end; block++ {
		rest := p[block*blockBytes-x.Lo:]
		l = binary.LittleEndian.AppendUint32(l, uint32(sums.Of(block, rest[:min(len(rest), blockBytes)])))
	}
	return l
}

// withPack appends the runs of a pack whose object holds content.
func (l sumList) withPack(runs []packRun, content []byte) sumList {
	for _, r := range runs {
		var p []byte
		if !r.zero {
			p = content[:r.Len()]
			content = content[r.Len():]
		}
		// Only the volume's last block can be short, and its checksum counts it as padded with zeroes.
		l = l.with(0, record.Extent{Lo: r.Lo, Hi: (r.Hi + blockBytes - 1) / blockBytes * blockBytes}, p)
	}
	return l
}

func (l sumList) decode() (list []summedExtent, _ error) {
	d := &summaryDecoder{rest: l}
	for len(d.rest) > 0 && d.err == nil {
		seq := d.uvarint()
		off := d.uvarint()
		length := d.uvarint()
		if off > record.MaxSize || length>>1 > record.MaxSize-off {
			return nil, errBadField
		}
		x := summedExtent{Extent: record.Extent{Lo: int64(off), Hi: int64(off + length>>1)}, seq: record.Seq(seq), zero: length&1 != 0}
		if lo, hi := wholeBlocks(x.Extent); !x.zero {
			if 4*(hi-lo) > int64(len(d.rest)) {
				return nil, errBadField
			}
			x.sums = d.take(int(4 * (hi - lo)))
		}
		list = append(list, x)
	}
	return list, d.err
}

// countInto counts the blocks that x covers whole.
func (x *summedExtent) countInto(t *sums.Tally) {
	lo, hi := wholeBlocks(x.Extent)
	if x.zero {
		t.CountZeroes(lo, hi)
		return
	}
	var list [256]sums.Sum
	for part := range slices.Chunk(x.sums, 4*len(list)) {
		n := len(part) / 4
		for i := range n {
			list[i] = sums.Sum(binary.LittleEndian.Uint32(part[4*i:]))
		}
		t.Count(lo, list[:n])
		lo += int64(n)
	}
}

func (a *Archive) putSums(ctx context.Context, name string, content []byte) error {
	name = join(a.dir(sumsDir), name)
	content = slices.Concat([]byte{sumsVersion}, content)
	return a.Store.Put(ctx, name, a.Key.seal(kindSums, name, record.CodecNone, content, len(content)), false)
}

// readSums returns the content of an object in sumsDir, or nil if the object is missing or unusable.
func (a *Archive) readSums(ctx context.Context, name string) ([]byte, error) {
	b, err := a.read(ctx, kindSums, join(a.dir(sumsDir), name), baseBytes)
	switch {
	case isUnreadable(coldAsLost(err)), errors.Is(err, ErrKey):
		return nil, nil
	case err != nil || len(b) == 0 || b[0] != sumsVersion:
		return nil, err
	}
	return b[1:], nil
}

// sumsName returns the name of the object with the checksums of a page.
func (a *Archive) sumsName(ref pageRef) string {
	if ref.chunks == nil {
		return ref.sum.String()
	}
	return ref.chunks[0].sum.String() + "-" + a.Key.sum(appendChunks(nil, ref.chunks)).String()
}

func appendChunks(b []byte, chunks []chunk) []byte {
	for _, c := range chunks {
		b = binary.LittleEndian.AppendUint64(b, uint64(c.index))
		b = append(b, c.sum[:]...)
	}
	return b
}

// storedSums returns the stored checksums of a page, or nil.
func (r *baseReader) storedSums(ctx context.Context, ref pageRef) ([]summedExtent, error) {
	b, err := r.a.readSums(ctx, r.a.sumsName(ref))
	if list, malformed := sumList(b).decode(); malformed == nil {
		return list, err
	}
	return nil, nil
}

// downloadSums computes the checksums of a page from its packs, and stores them if save is set.
func (r *baseReader) downloadSums(ctx context.Context, ref pageRef, save bool) ([]summedExtent, error) {
	runs, err := r.page(ctx, ref)
	if err != nil {
		return nil, err
	}
	var packs []*pack
	for _, x := range runs {
		packs = append(packs, x.pack)
	}
	var list sumList
	err = prefetch(ctx, slices.Compact(packs), func(ctx context.Context, p *pack) (_ sumList, err error) {
		var content []byte
		if p.bytes > 0 {
			if content, err = r.content(ctx, p); err != nil {
				return nil, err
			}
		}
		return sumList(nil).withPack(p.runs, content), nil
	}, func(_ *pack, more sumList) error {
		list = append(list, more...)
		return nil
	})
	if err == nil && save {
		err = r.a.putSums(ctx, r.a.sumsName(ref), list)
	}
	if err != nil {
		return nil, fmt.Errorf("compute the checksums of the bytes %v of a base (full backup): %w", ref.Extent, err)
	}
	return list.decode()
}

// staleSums returns the objects in sumsDir whose chunk is gone, or that describe no record after low.
func (a *Archive) staleSums(ctx context.Context, low record.Seq) ([]Object, error) {
	list, err := listObjects(ctx, a.Store, a.dir(sumsDir))
	if err != nil || len(list) == 0 {
		return nil, err
	}
	chunks, err := listParsed(ctx, a, chunksDir, parseSum)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(chunks, compareSums)
	newest := slices.MaxFunc(list, func(a, b Object) int { return a.Time.Compare(b.Time) }).Time
	return slices.DeleteFunc(list, func(o Object) bool {
		if n, ofRecords := parseIndex(o.Name); ofRecords {
			return n.to > low
		}
		first, _, _ := strings.Cut(o.Name, "-")
		sum, ok := parseSum(first)
		return !ok || contains(chunks, sum) || newest.Sub(o.Time) < sumsSettle
	}), nil
}
