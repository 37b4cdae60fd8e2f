package archive

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume in use, and merge.go, which says what to read. Does: reads those blocks, but no holes, and uploads
// them as whole chunks or in packs. Goes to: layer_writer.go, which lists them.

// Source is the volume from which a base is copied.
type Source interface {
	Size() int64
	// Data yields, in ascending order, the extents within a range that may hold data.
	Data(ctx context.Context, within record.Extent) iter.Seq2[record.Extent, error]
	// ReadRanges fills each of the ranges, in any order.
	ReadRanges(ctx context.Context, ranges []Range) error
}

// Range is the destination of a read.
type Range struct {
	Off  int64
	Into []byte
}

// CopyOptions configures CopyChunks. All fields are optional.
type CopyOptions struct {
	// Progress receives the number of bytes done so far.
	Progress func(off int64)
	// Mending names the ranges that the base must not inherit.
	Mending *Mending

	number record.Seq // the record number that the new layer gets
	// findParent returns the base from which the new one may inherit, or nil.
	findParent func(ctx context.Context, size int64) (*parent, error)
	present    *StoredChunks // objects that need no upload
	partial    *partial      // an interrupted base to resume
	// save stores the progress of the base, once all objects of the finished range s are uploaded.
	save func(ctx context.Context, s *finishedRange) error
}

// chunker reads a volume and uploads the objects of one base (full backup).
type chunker struct {
	a     *Archive
	src   Source
	o     CopyOptions
	size  int64
	up    *uploads
	plan  copyPlan
	index layerWriter
	data  int64 // bytes of the blocks in the new layer that are not zero

	done       int64     // everything before this offset is in a pack or in batch
	batch      []PackRun // the extents of the next pack, which are not read yet
	batchBytes int64

	unsaved finishedRange // the packs since the last save
	savedAt time.Time     // time of the last save
}

// CopyChunks uploads the content of src. The base becomes visible only with PutBase.
func (a *Archive) CopyChunks(ctx context.Context, src Source, o CopyOptions) (*Base, error) {
	ctx, cancel := context.WithCancel(ctx)
	k := &chunker{a: a, src: src, o: o, size: src.Size(), up: &uploads{Requests: objstore.NewRequests(), a: a, present: o.present}, savedAt: time.Now()}
	k.index.up = k.up
	b, err := k.run(ctx)
	cancel()
	_ = k.up.Wait() // only a failed run leaves uploads behind
	return b, err
}

func (k *chunker) run(ctx context.Context) (_ *Base, err error) {
	if k.plan, err = k.makePlan(ctx); err != nil {
		return nil, err
	}
	if err := k.resume(ctx); err != nil {
		return nil, err
	}
	resumed := k.done
	for x := range k.plan.extents(k.size) {
		x.Lo = max(x.Lo, resumed)
		if x.Lo >= x.Hi {
			continue
		}
		if err := k.copyExtent(ctx, x); err != nil {
			return nil, err
		}
	}
	if err := k.flush(ctx); err != nil {
		return nil, err
	}
	layers, err := k.index.finish(ctx, k.plan.below, Layer{Number: k.o.number, Data: k.data, Cost: k.data})
	if err != nil {
		return nil, err
	}
	return &Base{Version: layeredVersion, Size: k.size, Layers: layers, DataLeast: k.plan.inherited + k.data}, ctx.Err()
}

// dataBlocks yields the extents of src within a range that may hold data, rounded out to whole blocks and split at
// chunk boundaries. within must consist of whole blocks.
func dataBlocks(ctx context.Context, src Source, within record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) {
		lo := within.Lo
		for x, err := range src.Data(ctx, within) {
			if err != nil {
				yield(x, err)
				return
			}
			lo = max(lo, x.Lo/BlockBytes*BlockBytes)
			for end := min(within.Hi, (x.Hi+BlockBytes-1)/BlockBytes*BlockBytes); lo < end; {
				hi := min(end, (lo/ChunkBytes+1)*ChunkBytes)
				if !yield(record.Extent{Lo: lo, Hi: hi}, nil) {
					return
				}
				lo = hi
			}
		}
	}
}

// copyExtent adds the data and the zeroes of extent x to the new layer.
func (k *chunker) copyExtent(ctx context.Context, x record.Extent) error {
	k.done = x.Lo
	var data []record.Extent // the data extents found so far in the current chunk
	for found, err := range dataBlocks(ctx, k.src, x) {
		if err == nil && len(data) > 0 && found.Lo/ChunkBytes != data[0].Lo/ChunkBytes {
			err = k.copyInChunk(ctx, x, data)
			data = data[:0]
		}
		if err != nil {
			return err
		}
		data = append(data, found)
	}
	if len(data) > 0 {
		if err := k.copyInChunk(ctx, x, data); err != nil {
			return err
		}
	}
	return k.zeroUpTo(ctx, x.Hi)
}

// copyInChunk adds to the layer the data extents that x has in one chunk. It stores the chunk whole if x covers all of
// it and at least half of it is data, because equal chunks are then stored only once, in whichever base they appear.
func (k *chunker) copyInChunk(ctx context.Context, x record.Extent, data []record.Extent) error {
	whole := ChunkExtent(data[0].Lo/ChunkBytes, k.size)
	bytes := int64(0)
	for _, d := range data {
		bytes += d.Len()
	}
	var err error
	if x.Lo <= whole.Lo && whole.Hi <= x.Hi && 2*bytes >= whole.Len() {
		err = k.copyWhole(ctx, whole, data)
	} else {
		err = k.copyBlocks(ctx, data)
	}
	if err != nil {
		return err
	}
	if k.o.Progress != nil {
		k.o.Progress(k.done)
	}
	return k.save(ctx)
}

func (k *chunker) copyWhole(ctx context.Context, whole record.Extent, data []record.Extent) error {
	if err := k.zeroUpTo(ctx, whole.Lo); err != nil {
		return err
	}
	if err := k.flush(ctx); err != nil {
		return err
	}
	buf := record.Alloc(int(whole.Len()))
	var ranges []Range
	filled := int64(0)
	for _, d := range data {
		clear(buf[filled : d.Lo-whole.Lo])
		filled = d.Hi - whole.Lo
		ranges = append(ranges, Range{d.Lo, buf[d.Lo-whole.Lo : filled]})
	}
	clear(buf[filled:])
	sealed, err := k.read(ctx, buf, ranges)
	if err != nil {
		return err
	}
	bytes := int64(0)
	for x, zero := range blockrun.Zeroes(buf, whole.Lo) {
		if !zero {
			bytes += x.Len()
		}
	}
	if bytes == 0 {
		sealed()
		return k.zeroUpTo(ctx, whole.Hi)
	}
	k.done = whole.Hi
	k.sumPack([]PackRun{{Extent: whole}}, buf)
	return k.add(ctx, chunkPack(Chunk{whole.Lo / ChunkBytes, k.up.put(ctx, buf, sealed)}, k.size), bytes)
}

func (k *chunker) copyBlocks(ctx context.Context, data []record.Extent) error {
	for _, d := range data {
		if err := k.zeroUpTo(ctx, d.Lo); err != nil {
			return err
		}
		for k.done < d.Hi {
			if err := k.enqueue(ctx, min(d.Hi, k.done+PackBytes-k.batchBytes), false); err != nil {
				return err
			}
		}
	}
	return nil
}

// zeroUpTo notes that the bytes from k.done to end are zeroes. It lists them in the layer only if there are lower
// layers, whose data they must hide.
func (k *chunker) zeroUpTo(ctx context.Context, end int64) error {
	if len(k.plan.below) == 0 || k.done == end {
		k.done = end
		return nil
	}
	return k.enqueue(ctx, end, true)
}

// enqueue adds the bytes from k.done to end to the batch for the next pack, and stores the batch if it is full.
func (k *chunker) enqueue(ctx context.Context, end int64, zero bool) error {
	k.batch = appendRun(k.batch, record.Extent{Lo: k.done, Hi: end}, zero)
	if !zero {
		k.batchBytes += end - k.done
	}
	k.done = end
	if k.batchBytes < PackBytes && len(k.batch) < pageRuns {
		return nil
	}
	return k.flush(ctx)
}

func appendRun(runs []PackRun, x record.Extent, zero bool) []PackRun {
	if last := len(runs) - 1; last >= 0 && runs[last].Hi == x.Lo && runs[last].Zero == zero {
		runs[last].Hi = x.Hi
		return runs
	}
	return append(runs, PackRun{Extent: x, Zero: zero})
}

// flush reads the batch, and stores it as a pack without the blocks that turn out to be zeroes.
func (k *chunker) flush(ctx context.Context) error {
	if len(k.batch) == 0 {
		return nil
	}
	buf := record.Alloc(int(k.batchBytes))
	var ranges []Range
	rest := buf
	for _, r := range k.batch {
		if !r.Zero {
			ranges = append(ranges, Range{r.Lo, rest[:r.Len()]})
			rest = rest[r.Len():]
		}
	}
	sealed, err := k.read(ctx, buf, ranges)
	if err != nil {
		return err
	}
	p := new(Pack)
	for _, r := range k.batch {
		if r.Zero {
			p.Runs = appendRun(p.Runs, r.Extent, true)
			continue
		}
		content := ranges[0].Into
		ranges = ranges[1:]
		for x, zero := range blockrun.Zeroes(content, r.Lo) {
			if !zero {
				p.Bytes += int64(copy(buf[p.Bytes:], content[x.Lo-r.Lo:x.Hi-r.Lo]))
			}
			if !zero || len(k.plan.below) > 0 {
				p.Runs = appendRun(p.Runs, x, zero)
			}
		}
	}
	k.batch = k.batch[:0]
	k.batchBytes = 0
	k.sumPack(p.Runs, buf)
	if p.Bytes > 0 {
		p.Sum = k.up.put(ctx, buf[:p.Bytes], sealed)
	} else {
		sealed()
	}
	if len(p.Runs) == 0 {
		return nil
	}
	return k.add(ctx, p, p.Bytes)
}

// read waits until another upload may start, begins a step of the pacer, and reads ranges from the volume. The ranges
// lie in buf. The returned sealed ends the pacer's step and frees buf.
func (k *chunker) read(ctx context.Context, buf []byte, ranges []Range) (sealed func(), err error) {
	if err := k.up.Reserve(); err != nil {
		return nil, err
	}
	end, err := k.a.Gate.Step(ctx, int64(len(buf)))
	if err != nil {
		return nil, err
	}
	if err := k.src.ReadRanges(ctx, ranges); err != nil {
		end()
		return nil, err
	}
	return func() {
		end()
		record.Free(buf)
	}, ctx.Err()
}

// sumPack notes the checksums of the blocks in the next pack, before its upload frees content.
func (k *chunker) sumPack(runs []PackRun, content []byte) {
	k.index.sums = k.index.sums.withPack(runs, content)
	k.index.summed += len(runs)
}

// add appends pack p to the index of the new base. data is the number of bytes in p's blocks that are not zero.
func (k *chunker) add(ctx context.Context, p *Pack, data int64) error {
	k.data += data
	if k.o.save != nil {
		k.unsaved.packs = appendPack(k.unsaved.packs, p)
		k.unsaved.Data += data
	}
	return k.index.add(ctx, p)
}

// save periodically waits for the uploads in flight and records the progress.
func (k *chunker) save(ctx context.Context) error {
	if k.o.save == nil || time.Since(k.savedAt) < finishedRangeEvery {
		return nil
	}
	if err := k.flush(ctx); err != nil {
		return err
	}
	if err := k.up.Wait(); err != nil {
		return err
	}
	s := k.unsaved
	s.end = (k.done + BlockBytes - 1) / BlockBytes
	s.Size = k.size
	s.Below = k.plan.below
	if k.up.renamed {
		s.Version = renamedFrame
	}
	if err := k.o.save(ctx, &s); err != nil {
		return err
	}
	k.unsaved = finishedRange{first: s.end}
	k.savedAt = time.Now()
	return nil
}

// resume takes over the leading finished ranges of an interrupted attempt that had the same plan, as far as the store
// still has their objects.
func (k *chunker) resume(ctx context.Context) error {
	if k.o.partial == nil {
		return nil
	}
	for _, s := range k.o.partial.finishedRanges {
		if s.first != k.unsaved.first || s.Version1 || !slices.EqualFunc(s.Below, k.plan.below, SameContent) {
			continue
		}
		packs, err := decodePacks(s.packs)
		if err != nil || slices.ContainsFunc(packs, func(p *Pack) bool { return p.Bytes > 0 && !k.o.present.has(p.Sum) }) {
			continue
		}
		for _, p := range packs {
			if err := k.add(ctx, p, 0); err != nil {
				return err
			}
		}
		if s.Version == renamedFrame {
			k.up.renamed = true
		}
		k.data += s.Data
		k.done = s.end * BlockBytes
		k.unsaved = finishedRange{first: s.end}
	}
	return nil
}
