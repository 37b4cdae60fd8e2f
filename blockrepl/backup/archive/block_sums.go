package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the bytes of each pack and record that is uploaded. Does: stores the checksums of their blocks, which take
// a thousandth of the space. Goes to: restore/compare.go, which then need not download the data.
//
// No backup depends on these objects, because they can be computed from the data again. That is how an archive of
// release 0.5.0 gets them. The content of each begins with the version, a byte 1. Then follows:
//
//	sums/PAGE             a sum list of the runs in that page of a layer's index
//	sums/CHUNK-SUM        the same for up to 256 chunks of a base of version 1, from CHUNK on
//	sums/TO-FROM-SUM      for each of some log segments: its name and its sum list, each after its uvarint length
//	sums/CHUNK-base-SUM   the digests of a base (restore/base_digests.go)
//
// A sum list has for each extent: the uvarint number of its record, or 0; its uvarint offset; a uvarint
// 2 * length + (1 for zeroes); and, unless it is zeroes, a u32 sums.Sum for each block that it covers whole.

const (
	sumsVersion      = 1
	kindSums    kind = 20
	// sumsSettle is how much older than the newest object in objstore.SumsDir an object must be before pruning believes that its
	// chunk is gone, and not merely missing from a listing that lags.
	sumsSettle = time.Hour
)

// sumList is the encoded checksums of some extents.
type sumList []byte

// SummedExtent is an entry of a sumList.
type SummedExtent struct {
	record.Extent
	Seq  record.Seq // the record that wrote the extent, or 0 in a base
	zero bool
	sums []byte
}

// wholeBlocks returns the blocks [lo, hi) that x covers whole.
func wholeBlocks(x record.Extent) (lo, hi int64) {
	lo = (x.Lo + BlockBytes - 1) / BlockBytes
	return lo, max(lo, x.Hi/BlockBytes)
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
		rest := p[block*BlockBytes-x.Lo:]
		l = binary.LittleEndian.AppendUint32(l, uint32(sums.Of(block, rest[:min(len(rest), BlockBytes)])))
	}
	return l
}

// withPack appends the runs of a pack whose object holds content.
func (l sumList) withPack(runs []PackRun, content []byte) sumList {
	for _, r := range runs {
		var p []byte
		if !r.Zero {
			p = content[:r.Len()]
			content = content[r.Len():]
		}
		// Only the volume's last block can be short, and its checksum counts it as padded with zeroes.
		l = l.with(0, record.Extent{Lo: r.Lo, Hi: (r.Hi + BlockBytes - 1) / BlockBytes * BlockBytes}, p)
	}
	return l
}

func (l sumList) decode() (list []SummedExtent, _ error) {
	d := &summaryDecoder{rest: l}
	for len(d.rest) > 0 && d.err == nil {
		seq := d.uvarint()
		off := d.uvarint()
		length := d.uvarint()
		if off > record.MaxSize || length>>1 > record.MaxSize-off {
			return nil, errBadField
		}
		x := SummedExtent{Extent: record.Extent{Lo: int64(off), Hi: int64(off + length>>1)}, Seq: record.Seq(seq), zero: length&1 != 0}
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

// CountInto counts the blocks that x covers whole.
func (x *SummedExtent) CountInto(t *sums.Tally) {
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

// PutSums stores an object in the volume's directory of checksums.
func (a *Archive) PutSums(ctx context.Context, name string, content []byte) error {
	name = objstore.Join(a.Dir(objstore.SumsDir), name)
	content = slices.Concat([]byte{sumsVersion}, content)
	return a.Store.Put(ctx, name, a.Key.seal(kindSums, name, record.CodecNone, content, len(content)), false)
}

// ReadSums returns the content of an object in objstore.SumsDir, or nil if the object is missing or unusable.
func (a *Archive) ReadSums(ctx context.Context, name string) ([]byte, error) {
	b, err := a.read(ctx, kindSums, objstore.Join(a.Dir(objstore.SumsDir), name), BaseBytes)
	switch {
	case IsUnreadable(ColdAsLost(err)), errors.Is(err, ErrKey):
		return nil, nil
	case err != nil || len(b) == 0 || b[0] != sumsVersion:
		return nil, err
	}
	return b[1:], nil
}

// sumsName returns the name of the object with the checksums of a page.
func (a *Archive) sumsName(ref PageRef) string {
	if ref.chunks == nil {
		return ref.sum.String()
	}
	return ref.chunks[0].Sum.String() + "-" + a.Key.Sum(appendChunks(nil, ref.chunks)).String()
}

// StoredSums returns the stored checksums of a page, or nil.
func (r *BaseReader) StoredSums(ctx context.Context, ref PageRef) ([]SummedExtent, error) {
	b, err := r.Archive.ReadSums(ctx, r.Archive.sumsName(ref))
	if list, malformed := sumList(b).decode(); malformed == nil {
		return list, err
	}
	return nil, nil
}

// DownloadSums computes the checksums of a page from its packs, and stores them if save is set.
func (r *BaseReader) DownloadSums(ctx context.Context, ref PageRef, save bool) ([]SummedExtent, error) {
	runs, err := r.page(ctx, ref)
	if err != nil {
		return nil, err
	}
	var packs []*Pack
	for _, x := range runs {
		packs = append(packs, x.pack)
	}
	var list sumList
	err = objstore.Prefetch(ctx, slices.Compact(packs), func(ctx context.Context, p *Pack) (_ sumList, err error) {
		var content []byte
		if p.Bytes > 0 {
			if content, err = r.content(ctx, p); err != nil {
				return nil, err
			}
		}
		return sumList(nil).withPack(p.Runs, content), nil
	}, func(_ *Pack, more sumList) error {
		list = append(list, more...)
		return nil
	})
	if err == nil && save {
		err = r.Archive.PutSums(ctx, r.Archive.sumsName(ref), list)
	}
	if err != nil {
		return nil, fmt.Errorf("compute the checksums of the bytes %v of a base (full backup): %w", ref.Extent, err)
	}
	return list.decode()
}

// StaleSums returns the objects in objstore.SumsDir whose chunk is gone, or that describe no record after low.
func (a *Archive) StaleSums(ctx context.Context, low record.Seq) ([]objstore.Object, error) {
	list, err := objstore.ListObjects(ctx, a.Store, a.Dir(objstore.SumsDir))
	if err != nil || len(list) == 0 {
		return nil, err
	}
	chunks, err := ListParsed(ctx, a, objstore.ChunksDir, ParseSum)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(chunks, compareSums)
	newest := slices.MaxFunc(list, func(a, b objstore.Object) int { return a.Time.Compare(b.Time) }).Time
	return slices.DeleteFunc(list, func(o objstore.Object) bool {
		if n, ofRecords := ParseIndex(o.Name); ofRecords {
			return n.To > low
		}
		first, _, _ := strings.Cut(o.Name, "-")
		sum, ok := ParseSum(first)
		return !ok || contains(chunks, sum) || newest.Sub(o.Time) < sumsSettle
	}), nil
}

// PacedPages opens a base for paced reading, and returns the pages of all its layers, those of the newest layer first.
func (a *Archive) PacedPages(ctx context.Context, b *Base) (r *BaseReader, pages []PageRef, err error) {
	paced := *a
	paced.Decoding = a.Gate
	r = paced.OpenBase(b)
	err = objstore.Prefetch(ctx, r.Layers, r.directory, func(_ Layer, more []PageRef) error {
		pages = slices.Concat(more, pages)
		return nil
	})
	return r, pages, err
}

// CompleteSums downloads the parts of a base whose checksums the archive lacks, and stores these checksums. It returns
// false if it has stopped after the time limit; the next call, on any server, continues from there. progress receives
// the bytes of the base that are done, and all its bytes.
func (a *Archive) CompleteSums(ctx context.Context, b *Base, limit time.Duration, progress func(done, total int64)) (complete bool, _ error) {
	began := time.Now()
	r, pages, err := a.PacedPages(ctx, b)
	if err != nil {
		return false, err
	}
	listed := map[string]bool{}
	if err := a.Store.List(ctx, a.Dir(objstore.SumsDir), "", func(o objstore.Object) error { listed[o.Name] = true; return nil }); err != nil {
		return false, err
	}
	for i, ref := range pages {
		if listed[a.sumsName(ref)] {
			continue
		}
		if stored, err := r.StoredSums(ctx, ref); err != nil { // the listing may lag
			return false, err
		} else if stored != nil {
			continue
		}
		progress(b.Bytes()/int64(len(pages))*int64(i), b.Bytes())
		if _, err := r.DownloadSums(ctx, ref, true); err != nil || time.Since(began) >= limit {
			return false, err
		}
	}
	return true, nil
}
