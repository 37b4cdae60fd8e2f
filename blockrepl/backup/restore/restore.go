package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator's restore command. Does: selects a base and records, prefetches and verifies them.
// Goes to: an image or a volume, as ordered changes.

// Until reports whether a restore should include the record with this number and time. It must be true up to
// some record and false afterwards.
type Until func(seq record.Seq, time int64) bool

// Plan lists the objects from which a volume is restored.
type Plan struct {
	Manifest *archive.Manifest
	Base     *archive.Base
	// End is the last included record. If the last log segment is damaged, it is the last one that object names show.
	End      archive.TimedPos
	Timeline int // the index in Manifest.Timelines
	// Waits, if set, receives each store error that Restore retries, and nil when the store recovers.
	Waits func(error)
	// Gate, if set, paces the checking and decoding of objects.
	Gate *pacer.Gate
	// Unfinished is set if the requested moment lies in the middle of a fill, such as a rollback. The plan then ends at
	// the state before that fill.
	Unfinished *writers.Span

	chain    []archive.LogSegment         // all log segments of the timeline
	listed   []archive.LogSegment         // the log segments of all branches
	segments []archive.LogSegment         // the segments to replay
	read     []archive.LoadedSegment      // segments already downloaded in the search for fills
	bases    []archive.BaseName           // all bases in the store
	sizes    map[archive.LogSegment]int64 // of the segments to replay that are larger than ChunkBytes
	aside    bool                         // the plan may leave the living branch, so that branch's proof does not count
	until    Until
	check    func(*record.Record) error // nil, or may refuse a record that until includes
	Archive  *archive.Archive           // holds the objects; Restore changes its Store and Decoding

	reached reached
}

// ErrNoPoint means that no base precedes the requested moment.
var ErrNoPoint = errors.New("the archive does not reach back so far")

// ErrNoBase is the ErrNoPoint of a volume that has no base at all.
var ErrNoBase = fmt.Errorf("%w", ErrNoPoint)

// ErrGap means that records were trimmed before they were archived.
var ErrGap = errors.New("the archive has a gap")

// NewPlan plans the restore of the newest consistent state that until includes. Plan and Restore both retry through store
// outages of up to objstore.WorkPatience.
func NewPlan(ctx context.Context, a *archive.Archive, until Until) (*Plan, error) {
	a = a.WithLongRetries()
	inv, err := a.Inventory(ctx)
	if err != nil {
		return planUnwritten(ctx, a, err)
	}
	return planMoment(ctx, a, inv, until)
}

func planListed(ctx context.Context, a *archive.Archive, inv *archive.Inventory, until Until) (_ *Plan, err error) {
	manifest := inv.Manifest
	chains := archive.NewChains(inv.Segments)
	if inv.Present, err = a.RestorableChunks(ctx); err != nil {
		return nil, err
	}
	for i, timeline := range slices.Backward(manifest.Timelines) {
		chain := chains.To(timeline.To.Pos, timeline.From.Seq)
		p, err := planAlong(ctx, a, inv, chain, timeline, inv.Bases, until)
		if p == nil && err == nil {
			p, err = planBeforeHole(ctx, a, inv, i, chains, until, archive.ChainStart(chain, timeline))
		}
		if err != nil {
			return nil, err
		}
		if p != nil {
			if i < len(manifest.Timelines)-1 && !until(math.MaxUint64, math.MaxInt64) && until(timeline.To.Seq+1, timeline.To.Time+1) {
				return nil, inGap(ctx, a, inv, chains, i)
			}
			p.Manifest = manifest
			p.Timeline = i
			p.bases = inv.Bases
			p.listed = inv.Segments
			return p, nil
		}
		if timeline.Hole && i > 0 {
			if before := manifest.Timelines[i-1].To; until(before.Seq+1, before.Time+1) { // the requested moment may be in the hole
				return nil, lostRecords(manifest, before.Seq, timeline.From.Seq)
			}
		}
	}
	if inv.Skipped != nil {
		return nil, inv.Skipped
	}
	bases := inv.Bases
	if len(bases) == 0 {
		return nil, fmt.Errorf("%w: volume %s has no base yet", ErrNoBase, manifest.Name)
	}
	oldest := slices.MinFunc(bases, func(a, b archive.BaseName) int { return cmp.Compare(a.Time, b.Time) })
	return nil, fmt.Errorf("%w: the archive has volume %s from %s on, record number %d", ErrNoPoint, manifest.Name, archive.FormatMoment(oldest.Time), oldest.At.Seq)
}

// planAlong plans from the newest eligible base on a chain, and returns nil if there is none. It skips
// incomplete bases, because an older base yields the same state with more records.
func planAlong(ctx context.Context, a *archive.Archive, inv *archive.Inventory, chain []archive.LogSegment, timeline archive.Timeline, bases []archive.BaseName, until Until) (*Plan, error) {
	for _, name := range slices.Backward(bases) {
		if !until(name.At.Seq, name.Time) {
			continue
		}
		if ok, err := a.OnChain(ctx, chain, timeline, name); err != nil {
			return nil, err
		} else if !ok {
			continue
		}
		base, err := a.Base(ctx, name)
		if err == nil {
			err = inv.Present.Missing(ctx, a, base)
		}
		if archive.IsDamage(err) {
			inv.Skipped = cmp.Or(inv.Skipped, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		p := &Plan{Base: base, until: until, Archive: a, chain: chain}
		p.take(chain, name)
		p.keepSizes(inv)
		return p, nil
	}
	return nil, nil
}

// planBeforeHole plans a restore on timeline i when the log segments just before record number hole are lost, and no
// eligible base follows them. Moments before the lost records are restorable; later ones are refused rather than
// replaced by an older state. Only the epochs tie the earlier segments to the timeline, because a deposed master may
// have sent segments of its own.
func planBeforeHole(ctx context.Context, a *archive.Archive, inv *archive.Inventory, i int, chains archive.Chains, until Until, hole record.Seq) (*Plan, error) {
	manifest := inv.Manifest
	timeline := manifest.Timelines[i]
	wanted := slices.DeleteFunc(slices.Clone(inv.Bases), func(b archive.BaseName) bool { return !until(b.At.Seq, b.Time) })
	if !archive.HasBaseBelow(wanted, timeline, hole) {
		return nil, nil
	}
	for _, end := range slices.Backward(manifest.Living(inv.Segments)) {
		if end.To.Seq > hole {
			continue
		}
		recs, err := a.Records(ctx, end)
		if err != nil {
			return nil, err
		}
		if !manifest.InHistory(recs[len(recs)-1]) {
			continue
		}
		whole := archive.Timeline{From: timeline.From, To: archive.TimedPos{Pos: end.To, Time: end.Time}}
		p, err := planAlong(ctx, a, inv, chains.To(end.To, timeline.From.Seq), whole, wanted, until)
		if err != nil {
			return nil, err
		}
		if p != nil && until(end.To.Seq+1, end.Time+1) { // the requested moment may be in the hole
			return nil, lostRecords(manifest, end.To.Seq, hole)
		}
		if p != nil {
			return p, nil
		}
	}
	return nil, fmt.Errorf("the records up to number %d of volume %s: %w", hole, manifest.Name, objstore.ErrMissing)
}

// lostRecords returns the error for the lost records (after, through].
func lostRecords(h *archive.Manifest, after, through record.Seq) error {
	return fmt.Errorf("records %d to %d of volume %s: %w; add --at %d for what it held before them", after+1, through, h.Name, objstore.ErrMissing, after)
}

// inGap returns an ErrGap that names the restorable moments around the gap after timeline i.
func inGap(ctx context.Context, a *archive.Archive, inv *archive.Inventory, chains archive.Chains, i int) error {
	manifest := inv.Manifest
	before := manifest.Timelines[i].To
	after := "moments after the gap can be restored only from the next base (full backup) on"
	for _, timeline := range manifest.Timelines[i+1:] {
		chain := chains.To(timeline.To.Pos, timeline.From.Seq)
		for _, b := range inv.Bases {
			if b.At.Seq <= before.Seq {
				continue
			}
			if ok, err := a.OnChain(ctx, chain, timeline, b); err != nil && !archive.IsDamage(err) {
				return err
			} else if ok {
				after = fmt.Sprintf("or --at %d for the first moment after it, %s", b.At.Seq, archive.FormatMoment(b.Time))
				return gapError(manifest, before, after)
			}
		}
	}
	return gapError(manifest, before, after)
}

func gapError(h *archive.Manifest, before archive.TimedPos, after string) error {
	return fmt.Errorf("%w: the archive lacks what was written to volume %s after record number %d; add --at %d for what it held before, at %s; %s",
		ErrGap, h.Name, before.Seq, before.Seq, archive.FormatMoment(before.Time), after)
}

// take selects the log segments after the base that contain included records.
func (p *Plan) take(chain []archive.LogSegment, base archive.BaseName) {
	p.End = archive.TimedPos{Pos: base.At, Time: base.Time}
	for _, segment := range chain {
		if segment.To.Seq <= base.From.Seq {
			continue
		}
		if segment.From.Seq >= base.At.Seq && !p.until(segment.From.Seq+1, math.MinInt64) {
			return // the segment is not needed, and reading it might fail on damage
		}
		p.segments = append(p.segments, segment)
		if segment.To.Seq <= base.At.Seq {
			continue
		}
		if !p.until(segment.To.Seq, segment.Time) {
			return
		}
		p.End = archive.TimedPos{Pos: segment.To, Time: segment.Time}
	}
}

// Reaches reports whether the plan's records extend to seq.
func (p *Plan) Reaches(seq record.Seq) bool {
	if p.Unfinished != nil && seq > p.Unfinished.Began {
		return false
	}
	return p.End.Seq >= seq || len(p.segments) > 0 && p.segments[len(p.segments)-1].To.Seq >= seq
}

// Sink receives a restored volume. Calls are sequential, and later ones overwrite earlier ones.
type Sink interface {
	// Write writes p at off. It must not retain p.
	Write(p []byte, off int64) error
	// Zero zeroes n bytes at off.
	Zero(off, n int64) error
	// Resize sets the volume's size, which never shrinks.
	Resize(size int64) error
}

// Steps returns the number of steps of Restore: one for each ChunkBytes of the base's data, and one for each log
// segment.
func (p *Plan) Steps() int { return p.baseSteps() + len(p.segments) }

func (p *Plan) baseSteps() int {
	return int((p.Base.Bytes() + archive.ChunkBytes - 1) / archive.ChunkBytes)
}

// Restore writes the volume to a sink, which must be zeroed unless Resume has succeeded, and returns the moment
// restored. progress receives the number of steps done.
func (p *Plan) Restore(ctx context.Context, to Sink, progress func(steps int)) (at archive.TimedPos, err error) {
	p.Archive.Store = objstore.WithRetries(p.Archive.Store, objstore.WorkPatience, p.Waits)
	p.Archive.Decoding = p.Gate
	size := max(p.Base.Size, p.reached.size)
	if err := to.Resize(size); err != nil {
		return at, err
	}
	step := func() {
		p.reached = reached{p.reached.steps + 1, size}
		progress(p.reached.steps)
	}
	if err := p.restoreBase(ctx, to, step); err != nil {
		if e, ok := errors.AsType[archive.CorruptChunk](err); ok && e.Marked {
			err = fmt.Errorf("%w: start the restore again, and it takes another base (full backup)", err)
		}
		return at, err
	}
	at = archive.TimedPos{Pos: p.Base.From, Time: p.Base.Time}
	replayed := p.reached.steps - p.baseSteps()
	if replayed > 0 {
		at = archive.TimedPos{Pos: p.segments[replayed-1].To, Time: p.segments[replayed-1].Time}
	}
	err = archive.PrefetchSegments(ctx, p.Archive, p.segments[replayed:], p.records, func(_ archive.LogSegment, recs []*record.Record) error {
		for _, r := range recs {
			if r.Seq <= p.Base.From.Seq {
				continue
			}
			if r.Seq != at.Seq+1 || r.Prev != at.Sum {
				return fmt.Errorf("%w: record %v does not follow %v", objstore.ErrCorrupt, r.Pos(), at.Pos)
			}
			if !p.until(r.Seq, r.Time) && r.Seq > p.Base.At.Seq {
				return objstore.ErrEnough
			}
			if p.check != nil {
				if err := p.check(r); err != nil {
					return err
				}
			}
			if err := apply(to, r, &size); err != nil {
				return fmt.Errorf("record %d: %w", r.Seq, err)
			}
			at = archive.TimedPos{Pos: r.Pos(), Time: r.Time}
		}
		step()
		return nil
	})
	if errors.Is(err, objstore.ErrEnough) {
		err = nil
	}
	if err == nil && at.Seq < p.Base.At.Seq {
		err = fmt.Errorf("%w: the records of a base (full backup) end at %d, and the base needs them up to %d", objstore.ErrCorrupt, at.Seq, p.Base.At.Seq)
	}
	return at, err
}

// restoreBase writes the blocks of the base that are not zero, each once and in ascending order. It skips the steps
// that are done.
func (p *Plan) restoreBase(ctx context.Context, to Sink, step func()) error {
	if p.reached.steps >= p.baseSteps() {
		return nil
	}
	r := p.Archive.OpenBase(p.Base)
	check, err := newDigestCheck(ctx, p.Archive, p.Base)
	if err != nil {
		return err
	}
	skip := int64(p.reached.steps) * archive.ChunkBytes
	done := int64(0) // bytes of the pieces that are written or skipped
	wanted := func(yield func(archive.Piece, error) bool) {
		for x, err := range r.Pieces(ctx, record.Extent{Hi: p.Base.Size}) {
			switch {
			case err == nil && x.Pack == nil:
			case err == nil && x.Len() <= skip:
				skip -= x.Len()
				check.skip(x.Extent)
				done += x.Len()
			default:
				skip = 0
				if !yield(x, err) {
					return
				}
			}
		}
	}
	out := joiner{write: func(b []byte, off int64) error {
		for x, zero := range blockrun.Zeroes(b, off) {
			if zero {
				continue
			}
			if err := to.Write(b[x.Lo-off:x.Hi-off], x.Lo); err != nil {
				return err
			}
		}
		return nil
	}}
	err = r.Stream(ctx, wanted, func(x archive.Piece, content []byte) error {
		if err := check.add(x.Extent, content); err != nil {
			return err
		}
		err := out.add(content, x.Lo)
		done += x.Len()
		// Report the last step only after the last piece, because the number of steps is an estimate.
		for err == nil && int((done-check.pending)/archive.ChunkBytes) > p.reached.steps && p.reached.steps < p.baseSteps()-1 {
			if err = out.flush(); err == nil {
				step()
			}
		}
		return err
	})
	if err == nil {
		err = cmp.Or(check.finish(), out.flush())
	}
	for err == nil && p.reached.steps < p.baseSteps() {
		step()
	}
	return err
}

// records reads a log segment. If it is damaged, the error names the last moment before it.
func (p *Plan) records(ctx context.Context, segment archive.LogSegment) ([]*record.Record, error) {
	if i := slices.IndexFunc(p.read, func(r archive.LoadedSegment) bool { return r.LogSegment == segment }); i >= 0 {
		return p.read[i].Records, nil
	}
	recs, err := p.Archive.Records(ctx, segment)
	if archive.IsDamage(err) && slices.ContainsFunc(p.bases, func(b archive.BaseName) bool { return b.At.Seq <= segment.From.Seq }) {
		err = fmt.Errorf("%w; add --at %d for what volume %s held before these records", err, segment.From.Seq, p.Manifest.Name)
	}
	return recs, err
}

// apply replays a record.
func apply(to Sink, r *record.Record, size *int64) error {
	switch {
	case r.Kind == record.KindResize:
		if r.Length <= *size { // the base already has this size
			return nil
		}
		*size = r.Length
		return to.Resize(r.Length)
	case !r.Kind.ChangesImage():
		return nil
	case r.Offset+r.Length > *size:
		return fmt.Errorf("%w: the record changes %v of a volume of %d bytes", objstore.ErrCorrupt, r.Extent(), *size)
	case r.Kind != record.KindWrite:
		return to.Zero(r.Offset, r.Length)
	}
	var buf []byte
	if r.Codec != record.CodecNone {
		buf = record.Alloc(int(r.Length))
		defer record.Free(buf)
	}
	data, err := r.Payload(buf)
	if err != nil {
		return err
	}
	return to.Write(data, r.Offset)
}

// IsSure reports whether a plan made through Near ends where the usual plan would. It may not if release 0.4.0 stored
// the base, because only the records before such a base show whether it lies in the middle of a fill, such as a
// rollback.
func (p *Plan) IsSure() bool { return p.Base.Consistent || len(p.Manifest.Timelines) == 0 }

// Continues reports whether the plan's base descends from the state at a position. h is the volume's manifest, or nil.
func (p *Plan) Continues(ctx context.Context, h *archive.Manifest, from epochs.Position) (bool, error) {
	return p.Archive.BaseContinues(ctx, p.Base, p.chain, p.Manifest, h, from)
}

func upTo(number record.Seq) Until {
	return func(seq record.Seq, _ int64) bool { return seq <= number }
}
