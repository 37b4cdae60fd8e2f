package archive

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the digests of a volume, a snapshot or a standby after one record. Does: computes the digests of what a
// restore to that record would write, and compares the two (rule E3). Goes to: proof.go, which keeps the result.
//
// The comparison knows nothing of parents or of the record of changes. It passes through the records, and then through
// the base's layers, from the newest to the oldest, and counts each block where it first appears.
//
// The checksum of a block that a record overwrites in part is stored nowhere, because it depends on older bytes. Such a
// block gets the volume's own checksum at first. Its range is downloaded if the digests then differ, so that there is
// no false alarm, and otherwise if it is drawn for a sample or the comparison is thorough. The next base has the block
// whole.

const (
	// One range with partly overwritten blocks is downloaded for each sampleShare ranges' worth of data, and at least
	// samplesLeast.
	sampleShare  = 500
	samplesLeast = 2
	// The memory of a view that a comparison or a repair opens, for data and for its map of the records.
	compareCacheBytes = 64 << 20
	compareMapBytes   = 256 << 20
)

// Measurement describes the content of a volume after the record Seq.
type Measurement struct {
	Seq     record.Seq
	Digests sums.Digests
	// Unknown lists the blocks whose content is lost. Digests counts them as zeroes, and they are not compared.
	Unknown []int64
	// SumOf returns the probable checksum of a block. A wrong answer only costs a download.
	SumOf func(block int64) sums.Sum
	// Thorough has all ranges with partly overwritten blocks downloaded, and not only a sample.
	Thorough bool
}

// Comparison is the result of Plan.Compare.
type Comparison struct {
	// Digests describes what the archive holds.
	Digests sums.Digests
	// Differing lists the ranges that differ, as keys of Digests, in ascending order.
	Differing      []int64
	UncheckedBytes int64
}

// RangeExtent returns the bytes of the range with that key in sums.Digests, in a volume of size bytes. It may be empty.
func RangeExtent(i, size int64) record.Extent {
	return record.Extent{Lo: min(i*sums.RangeBytes, size), Hi: min((i+1)*sums.RangeBytes, size)}
}

// PlanFrom plans the state at a position from one particular base, whether or not that state is consistent. The plan's
// work is paced by a.Gate.
func (a *Archive) PlanFrom(ctx context.Context, name BaseName, at record.Pos) (*Plan, error) {
	base, err := a.Base(ctx, name)
	if err != nil {
		return nil, err
	}
	p := a.planBaseOnly(base, TimedPos{name.At, name.Time})
	base.BaseName = name
	p.until = upTo(at.Seq)
	if at == name.From && at == name.At {
		return p, nil
	}
	segments, err := a.segments(ctx, name.From.Seq)
	if err != nil {
		return nil, err
	}
	chains := index(segments)
	for _, last := range segments {
		if at.Seq < name.At.Seq || at.Seq <= last.From.Seq || at.Seq > last.To.Seq {
			continue
		}
		p.chain = chains.to(last.To, name.From.Seq)
		ok, err := a.onChain(ctx, p.chain, Timeline{To: TimedPos{Pos: last.To}}, name)
		if ok {
			ok, err = a.passes(ctx, p.chain, at)
		}
		if ok || err != nil {
			p.take(p.chain, name)
			return p, err
		}
	}
	return nil, absent(fmt.Sprintf("the archive lists no records that lead from the base (full backup) of number %d to record %v", name.At.Seq, at))
}

// PlanOwnBase plans a snapshot from its own base. Unlike PlanSnapshot, it does not check that the base's objects exist.
func (a *Archive) PlanOwnBase(ctx context.Context, s Snapshot) (*Plan, error) {
	base, err := a.Base(ctx, s.baseName())
	if err != nil {
		return nil, err
	}
	return a.planBaseOnly(base, TimedPos{record.Pos{Seq: s.Number}, s.Time.UnixNano()}), nil
}

// OpenAlone is Open with a cache of its own.
func (p *Plan) OpenAlone(ctx context.Context) (*View, error) {
	return p.Open(ctx, NewViewCache(compareCacheBytes, compareMapBytes))
}

// pacedPages opens a base for paced reading, and returns the pages of all its layers, those of the newest layer first.
func (a *Archive) pacedPages(ctx context.Context, b *Base) (r *baseReader, pages []pageRef, err error) {
	paced := *a
	paced.decoding = a.Gate
	r = paced.openBase(b)
	err = prefetch(ctx, r.layers, r.directory, func(_ layer, more []pageRef) error {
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
	r, pages, err := a.pacedPages(ctx, b)
	if err != nil {
		return false, err
	}
	listed := map[string]bool{}
	if err := a.Store.List(ctx, a.dir(sumsDir), "", func(o Object) error { listed[o.Name] = true; return nil }); err != nil {
		return false, err
	}
	for i, ref := range pages {
		if listed[a.sumsName(ref)] {
			continue
		}
		if stored, err := r.storedSums(ctx, ref); err != nil { // the listing may lag
			return false, err
		} else if stored != nil {
			continue
		}
		progress(b.Bytes()/int64(len(pages))*int64(i), b.Bytes())
		if _, err := r.downloadSums(ctx, ref, true); err != nil || time.Since(began) >= limit {
			return false, err
		}
	}
	return true, nil
}

// comparer is one run of Plan.Compare.
type comparer struct {
	*Plan
	volume  *Measurement
	tally   *sums.Tally
	assumed map[int64]int64 // for each range, the number of its blocks that have got the volume's own checksums
}

// Compare compares a volume with the state that the plan restores, which must be that of the same record. If save is
// set, it stores the checksums that it had to compute, and the digests against which restores check the base.
func (p *Plan) Compare(ctx context.Context, volume *Measurement, save bool) (*Comparison, error) {
	p = new(*p)
	p.a = new(*p.a)
	p.a.Store = WithRetries(p.a.Store, CommandPatience, nil) // one failed request of thousands would waste all the others
	c := &comparer{Plan: p, volume: volume, tally: volume.NewTally(), assumed: map[int64]int64{}}
	if err := c.countRecords(ctx); err != nil {
		return nil, err
	}
	if err := c.countBase(ctx, save); err != nil {
		return nil, err
	}
	if err := c.downloadRanges(ctx, c.rangesToDownload()); err != nil {
		return nil, err
	}
	unchecked := int64(len(volume.Unknown))
	for _, blocks := range c.assumed {
		unchecked += blocks
	}
	return &Comparison{c.tally.Digests, c.tally.Digests.Differing(volume.Digests), unchecked * blockBytes}, nil
}

// NewTally returns a tally that ignores the volume's unknown blocks.
func (m *Measurement) NewTally() *sums.Tally {
	t := sums.NewTally()
	for _, block := range m.Unknown {
		t.CountZeroes(block, block+1)
	}
	return t
}

func (c *comparer) countRecords(ctx context.Context) error {
	if len(c.segments) == 0 {
		return nil
	}
	objects, err := listParsed(ctx, c.a, sumsDir, parseIndex)
	if err != nil {
		return err
	}
	slots := make(chan struct{}, chunksInFlight) // each group may have to download large log segments
	get := func(ctx context.Context, g summedSegments) ([]summedExtent, error) {
		if err := clock.Take(ctx, slots); err != nil {
			return nil, err
		}
		defer func() { <-slots }()
		return c.a.sumsOfSegments(ctx, g)
	}
	return prefetch(ctx, groupByObject(c.segments, objects), get, func(_ summedSegments, list []summedExtent) error {
		return c.a.Gate.Do(ctx, recordSumsBytes, func() error {
			for _, x := range list {
				if c.Base.From.Seq < x.seq && x.seq <= c.volume.Seq {
					x.countInto(c.tally)
					c.assumeEdge(x.Lo)
					c.assumeEdge(x.Hi)
				}
			}
			return nil
		})
	})
}

// assumeEdge gives the volume's own checksum to the block within which a record begins or ends at off.
func (c *comparer) assumeEdge(off int64) {
	if block := off / blockBytes; off%blockBytes != 0 && !c.tally.Has(block) {
		c.tally.Count(block, []sums.Sum{c.volume.SumOf(block)})
		c.assumed[off/sums.RangeBytes]++
	}
}

func (c *comparer) countBase(ctx context.Context, save bool) error {
	r, pages, err := c.a.pacedPages(ctx, c.Base)
	if err != nil {
		return err
	}
	alone := sums.NewTally() // the base without the records
	err = prefetch(ctx, pages, r.storedSums, func(ref pageRef, list []summedExtent) (err error) {
		if list == nil {
			if list, err = r.downloadSums(ctx, ref, save); err != nil {
				return err
			}
		}
		return c.a.Gate.Do(ctx, packBytes, func() error {
			for _, x := range list {
				x.countInto(c.tally)
				if save {
					x.countInto(alone)
				}
			}
			return nil
		})
	})
	if err == nil && save {
		_ = c.a.putDigests(ctx, c.Base, alone.Digests) // a store that takes no objects must not hide a difference
	}
	return err
}

// rangesToDownload returns the ranges with assumed checksums whose digests differ, and a sample of the others.
func (c *comparer) rangesToDownload() (list []int64) {
	ranges := slices.Sorted(maps.Keys(c.assumed))
	samples := max(samplesLeast, c.tally.DataBlocks*blockBytes/sums.RangeBytes/sampleShare)
	for drawn, at := range rand.New(rand.NewPCG(uint64(c.volume.Seq), 0)).Perm(len(ranges)) {
		if i := ranges[at]; c.volume.Thorough || int64(drawn) < samples || c.tally.Digests[i] != c.volume.Digests[i] {
			list = append(list, i)
		}
	}
	slices.Sort(list)
	return list
}

// downloadRanges replaces the digests of some ranges by those of their bytes.
func (c *comparer) downloadRanges(ctx context.Context, ranges []int64) error {
	if len(ranges) == 0 {
		return nil
	}
	view, err := c.OpenAlone(ctx)
	if err != nil {
		return err
	}
	defer view.Close()
	exact := c.volume.NewTally()
	buf := make([]byte, sums.RangeBytes)
	for _, i := range ranges {
		x := RangeExtent(i, view.Size())
		if err := view.ReadAt(ctx, buf[:x.Len()], x.Lo); err != nil {
			return err
		}
		exact.Count(x.Lo/blockBytes, sums.Append(nil, x.Lo/blockBytes, buf[:x.Len()]))
		c.tally.Digests[i] = exact.Digests[i]
		delete(c.assumed, i)
	}
	return nil
}

// slowAfter is how long a comparison reads without a pin.
const slowAfter = time.Minute

// PinIfSlow pins the plan from slowAfter on, until release is called. A short comparison stores no pin, because it is
// cheap to repeat if its objects are pruned.
func (p *Plan) PinIfSlow(ctx context.Context, by Pinner) (release func()) {
	own := &Plan{Base: p.Base, until: p.until, a: new(*p.a)} // Restore changes p.a
	ctx, cancel := context.WithCancel(ctx)
	var pin *Pin
	var pinning sync.WaitGroup
	pinning.Go(func() {
		if clock.Sleep(ctx, slowAfter) {
			pin, _ = own.Pin(ctx, by) // if the base is gone, the comparison reports what it misses
		}
	})
	return func() {
		cancel()
		pinning.Wait()
		pin.Release()
	}
}
