package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the digests of a volume, a snapshot or a standby after one record. Does: computes the digests of what a
// restore to that record would write, and compares the two (rule E3). Goes to: archive/proof.go, which keeps the result.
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

// PlanFrom plans the state at a position from one particular base, whether or not that state is consistent. The plan's
// work is paced by a.Gate.
func PlanFrom(ctx context.Context, a *archive.Archive, name archive.BaseName, at record.Pos) (*Plan, error) {
	base, err := a.Base(ctx, name)
	if err != nil {
		return nil, err
	}
	p := PlanBaseOnly(a, base, archive.TimedPos{Pos: name.At, Time: name.Time})
	base.BaseName = name
	p.until = upTo(at.Seq)
	if at == name.From && at == name.At {
		return p, nil
	}
	segments, err := a.Segments(ctx, name.From.Seq)
	if err != nil {
		return nil, err
	}
	chains := archive.NewChains(segments)
	for _, last := range segments {
		if at.Seq < name.At.Seq || at.Seq <= last.From.Seq || at.Seq > last.To.Seq {
			continue
		}
		p.chain = chains.To(last.To, name.From.Seq)
		ok, err := a.OnChain(ctx, p.chain, archive.Timeline{To: archive.TimedPos{Pos: last.To}}, name)
		if ok {
			ok, err = a.Passes(ctx, p.chain, at)
		}
		if ok || err != nil {
			p.take(p.chain, name)
			return p, err
		}
	}
	return nil, objstore.Absent(fmt.Sprintf("the archive lists no records that lead from the base (full backup) of number %d to record %v", name.At.Seq, at))
}

// PlanOwnBase plans a snapshot from its own base. Unlike PlanSnapshot, it does not check that the base's objects exist.
func PlanOwnBase(ctx context.Context, a *archive.Archive, s archive.Snapshot) (*Plan, error) {
	base, err := a.Base(ctx, s.BaseName())
	if err != nil {
		return nil, err
	}
	return PlanBaseOnly(a, base, archive.TimedPos{Pos: record.Pos{Seq: s.Number}, Time: s.Time.UnixNano()}), nil
}

// OpenAlone is Open with a cache of its own.
func (p *Plan) OpenAlone(ctx context.Context) (*View, error) {
	return p.Open(ctx, NewViewCache(compareCacheBytes, compareMapBytes))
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
func (p *Plan) Compare(ctx context.Context, volume *Measurement, save bool) (*archive.Comparison, error) {
	p = new(*p)
	p.Archive = new(*p.Archive)
	p.Archive.Store = objstore.WithRetries(p.Archive.Store, objstore.CommandPatience, nil) // one failed request of thousands would waste all the others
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
	return &archive.Comparison{Digests: c.tally.Digests, Differing: c.tally.Digests.Differing(volume.Digests), UncheckedBytes: unchecked * archive.BlockBytes}, nil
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
	objects, err := archive.ListParsed(ctx, c.Archive, objstore.SumsDir, archive.ParseIndex)
	if err != nil {
		return err
	}
	slots := make(chan struct{}, objstore.ChunksInFlight) // each group may have to download large log segments
	get := func(ctx context.Context, g archive.SummedSegments) ([]archive.SummedExtent, error) {
		if err := clock.Take(ctx, slots); err != nil {
			return nil, err
		}
		defer func() { <-slots }()
		return c.Archive.SumsOfSegments(ctx, g)
	}
	return objstore.Prefetch(ctx, archive.GroupByObject(c.segments, objects), get, func(_ archive.SummedSegments, list []archive.SummedExtent) error {
		return c.Archive.Gate.Do(ctx, archive.RecordSumsBytes, func() error {
			for _, x := range list {
				if c.Base.From.Seq < x.Seq && x.Seq <= c.volume.Seq {
					x.CountInto(c.tally)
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
	if block := off / archive.BlockBytes; off%archive.BlockBytes != 0 && !c.tally.Has(block) {
		c.tally.Count(block, []sums.Sum{c.volume.SumOf(block)})
		c.assumed[off/sums.RangeBytes]++
	}
}

func (c *comparer) countBase(ctx context.Context, save bool) error {
	r, pages, err := c.Archive.PacedPages(ctx, c.Base)
	if err != nil {
		return err
	}
	alone := sums.NewTally() // the base without the records
	err = objstore.Prefetch(ctx, pages, r.StoredSums, func(ref archive.PageRef, list []archive.SummedExtent) (err error) {
		if list == nil {
			if list, err = r.DownloadSums(ctx, ref, save); err != nil {
				return err
			}
		}
		return c.Archive.Gate.Do(ctx, archive.PackBytes, func() error {
			for _, x := range list {
				x.CountInto(c.tally)
				if save {
					x.CountInto(alone)
				}
			}
			return nil
		})
	})
	if err == nil && save {
		_ = putDigests(ctx, c.Archive, c.Base, alone.Digests) // a store that takes no objects must not hide a difference
	}
	return err
}

// rangesToDownload returns the ranges with assumed checksums whose digests differ, and a sample of the others.
func (c *comparer) rangesToDownload() (list []int64) {
	ranges := slices.Sorted(maps.Keys(c.assumed))
	samples := max(samplesLeast, c.tally.DataBlocks*archive.BlockBytes/sums.RangeBytes/sampleShare)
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
		x := archive.RangeExtent(i, view.Size())
		if err := view.ReadAt(ctx, buf[:x.Len()], x.Lo); err != nil {
			return err
		}
		exact.Count(x.Lo/archive.BlockBytes, sums.Append(nil, x.Lo/archive.BlockBytes, buf[:x.Len()]))
		c.tally.Digests[i] = exact.Digests[i]
		delete(c.assumed, i)
	}
	return nil
}

// slowAfter is how long a comparison reads without a pin.
const slowAfter = time.Minute

// PinIfSlow pins the plan from slowAfter on, until release is called. A short comparison stores no pin, because it is
// cheap to repeat if its objects are pruned.
func (p *Plan) PinIfSlow(ctx context.Context, by archive.Pinner) (release func()) {
	own := &Plan{Base: p.Base, until: p.until, Archive: new(*p.Archive)} // Restore changes p.Archive
	ctx, cancel := context.WithCancel(ctx)
	var pin *archive.Pin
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

// lastNumber returns the highest record number that the plan may include.
func (p *Plan) lastNumber() record.Seq {
	last := p.End.Seq
	if n := len(p.segments); n > 0 { // the plan may include a part of its last log segment
		for last < p.segments[n-1].To.Seq && p.until(last+1, p.End.Time) {
			last++
		}
	}
	return last
}

// isProvenSnapshot reports whether the plan reads a snapshot's own base that was found equal to the snapshot.
func (p *Plan) isProvenSnapshot(h *archive.Manifest) bool {
	return p.Base.At.Sum == 0 && slices.Contains(h.Proof.Snapshots, p.End.Time)
}

// MayBeWrong reports whether a restore refuses the plan's state, because a comparison has found a difference, its base
// precedes a repair, or the manifest was rebuilt since. h is the volume's manifest, or nil. A mended difference does not
// count against a snapshot's own base, which is the remedy and gets its own comparison.
func (p *Plan) MayBeWrong(h *archive.Manifest) bool {
	if h == nil || p.isProvenSnapshot(h) {
		return false
	}
	d := p.possibleDifference(h)
	return d != nil && (p.Base.At.Sum != 0 || d.IsOpen()) || p.Base.From.Seq < h.UnjudgedBreak() || p.isForgotten(h)
}

// isForgotten reports whether the plan's base is older than the rebuilt manifest h, and no later proof covers the state.
func (p *Plan) isForgotten(h *archive.Manifest) bool {
	return p.Base.At.Seq <= h.Rebuilt && (h.Forgets(p.lastNumber()) || p.aside && h.Rebuilt != 0)
}

// possibleDifference returns the difference that a comparison has found, and that may concern the plan's state, or nil.
func (p *Plan) possibleDifference(h *archive.Manifest) *client.Difference {
	list := h.Proof.Differences
	last := p.lastNumber()
	i := slices.IndexFunc(list, func(d client.Difference) bool { return d.IsOpen() && d.Number == uint64(last) })
	if i >= 0 && p.Base.At.Sum == 0 { // the snapshot has a base of its own
		return &list[i]
	}
	return archive.Doubt(list, p.Base.At.Seq, last)
}

// Doubt returns a warning if a comparison or a break shows that the plan's state may be wrong, or "". h is as for
// MayBeWrong.
func (p *Plan) Doubt(h *archive.Manifest) string {
	if h == nil || p.isProvenSnapshot(h) {
		return ""
	}
	if d := p.possibleDifference(h); d != nil {
		return "this moment may hold wrong blocks: the backup " + wording.DifferenceText(*d)
	}
	if broken := h.UnjudgedBreak(); p.Base.From.Seq < broken {
		return fmt.Sprintf("this moment may hold wrong blocks: its base (full backup) precedes the repair of a copy at number %d, and has not been compared with the volume since", broken)
	}
	if p.isForgotten(h) {
		return "this moment may hold wrong blocks: the volume's manifest had to be rebuilt, so the archive no longer knows whether it was found wrong or was abandoned"
	}
	return ""
}

// ErrOtherHistory means that a position does not descend from the proven one, so the source has abandoned one of the two.
var ErrOtherHistory = errors.New("the standby's history does not contain the record that its source has proven")

// PlanProven is PlanFrom for the base that proof vouches for. It returns ErrUnproven if a newer base exists, because
// the volume may have changed without a record in between. The records must pass the proven position, because an
// abandoned history can begin at the same base, and stays in the store.
func PlanProven(ctx context.Context, a *archive.Archive, proof *archive.Proof, at record.Pos) (*Plan, error) {
	name, ok := proof.BaseName()
	if !ok || proof.Replaced || proof.Differs() || uint64(at.Seq) < proof.Number {
		return nil, archive.ErrUnproven
	}
	bases, err := a.Bases(ctx)
	if err != nil {
		return nil, err
	}
	plan, err := PlanFrom(ctx, a, name, at)
	for _, b := range bases {
		if b.ObjectName() <= proof.Base || b.At.Seq > at.Seq {
			continue
		}
		if err != nil {
			return nil, archive.ErrUnproven
		}
		// A base of a history that the volume has abandoned does not count.
		if newer, err := a.OnChain(ctx, plan.chain, archive.Timeline{To: archive.TimedPos{Pos: at}}, b); newer || err != nil {
			return nil, cmp.Or(err, archive.ErrUnproven)
		}
	}
	proven := record.Pos{Seq: record.Seq(proof.Number), Sum: proof.Sum}
	if err != nil || proven == at {
		return plan, err
	}
	passes, err := a.Passes(ctx, plan.chain, proven)
	if err != nil {
		return nil, err
	}
	if !passes {
		return nil, fmt.Errorf("%w (number %d); the source may have been put back in time", ErrOtherHistory, proven.Seq)
	}
	return plan, nil
}
