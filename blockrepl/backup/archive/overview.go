package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator. Does: reports which moments are restorable and whether their objects are intact.
// Goes to: the list and verify commands.

// Span is a range of archived records. The volume can be restored to its state after any record in the range.
type Span struct {
	First, Last TimedPos
	Bases       []BaseName // ascending
}

// Overview summarizes a volume's archive.
type Overview struct {
	Manifest *Manifest
	Spans    []Span // the newest last
	// Missing describes objects that should exist but do not.
	Missing []string

	segments []LogSegment // the log segments that the spans need
	cold     map[LogSegment]bool
	own      []BaseName // the bases of snapshots
}

// Overview reports to which records the volume can be restored. It works from the manifest and the listings, and rarely
// reads other objects.
func (a *Archive) Overview(ctx context.Context) (*Overview, error) {
	inv, err := a.Inventory(ctx)
	if err != nil {
		return nil, err
	}
	bases := inv.Bases
	chains := index(inv.Segments)
	s := &Overview{Manifest: inv.Manifest, cold: inv.cold}
	if s.own, err = a.ownBases(ctx); err != nil {
		return nil, err
	}
	if inv.Lost != nil {
		s.Missing = append(s.Missing, fmt.Sprintf("the head object, which lists the volume's records (%v); the servers write a new head with the next records", inv.Lost))
	}
	for i, timeline := range inv.Manifest.Timelines {
		if timeline.hole && i > 0 {
			s.Missing = append(s.Missing, fmt.Sprintf("records from number %d up to %d", inv.Manifest.Timelines[i-1].To.Seq+1, timeline.From.Seq))
		}
		chain := chains.to(timeline.To.Pos, timeline.From.Seq)
		span := Span{Last: timeline.To}
		for _, b := range bases {
			ok, err := a.onChain(ctx, chain, timeline, b)
			if err != nil {
				return nil, err
			}
			if ok {
				span.Bases = append(span.Bases, b)
			}
		}
		if reached := chainStart(chain, timeline); hasBaseBelow(bases, timeline, reached) {
			s.Missing = append(s.Missing, fmt.Sprintf("records up to number %d, which number %d follows", reached, reached+1))
		}
		if len(span.Bases) > 0 {
			span.First = TimedPos{span.Bases[0].At, span.Bases[0].Time}
			s.Spans = append(s.Spans, span)
			for _, p := range chain {
				if p.To.Seq > span.Bases[0].From.Seq {
					s.segments = append(s.segments, p)
				}
			}
		}
	}
	return s, nil
}

// Lacking returns the snapshots of list that cannot be restored: they have no base of their own, and no span includes
// their record number.
func (s *Overview) Lacking(list []Snapshot) []Snapshot {
	return slices.DeleteFunc(slices.Clone(list), func(x Snapshot) bool {
		return slices.Contains(s.own, x.baseName()) || s.includes(x.Number)
	})
}

func (s *Overview) includes(number record.Seq) bool {
	return slices.ContainsFunc(s.Spans, func(x Span) bool { return x.First.Seq <= number && number <= x.Last.Seq })
}

// chainStart returns the record number after which a timeline's chain of log segments starts.
func chainStart(chain []LogSegment, timeline Timeline) record.Seq {
	if len(chain) == 0 {
		return timeline.To.Seq
	}
	return chain[0].From.Seq
}

// hasBaseBelow reports whether the timeline has a base before record reached, where its chain of log segments starts.
// If so, earlier segments were lost rather than pruned, because pruned segments precede all bases.
func hasBaseBelow(bases []BaseName, timeline Timeline, reached record.Seq) bool {
	return slices.ContainsFunc(bases, func(b BaseName) bool { return b.From.Seq >= timeline.From.Seq && b.From.Seq < reached })
}

// Audit checks that the store lists everything needed to restore the position end from a base. An error for which
// IsDamage is true describes the first missing, cold or replaced object, and any other is a failure of the store. Audit
// updates w, which the caller keeps for the volume's next audit.
func (a *Archive) Audit(ctx context.Context, name BaseName, end TimedPos, w *Watch) error {
	listed := map[LogSegment]Object{}
	segments, err := a.visitSegments(ctx, name.From.Seq, math.MaxUint64, func(p LogSegment, o Object) {
		listed[p] = Object{Time: o.Time, Cold: o.Cold}
	})
	if err != nil {
		return err
	}
	chain := index(segments).to(end.Pos, name.From.Seq)
	if i := slices.IndexFunc(chain, func(p LogSegment) bool { return listed[p].Cold }); i >= 0 {
		return coldAsLost(fmt.Errorf("records %d to %d: %w", chain[i].From.Seq+1, chain[i].To.Seq, ErrCold))
	}
	if err := w.checkSegments(ctx, a, chain, listed, end); err != nil {
		return err
	}
	if ok, err := a.onChain(ctx, chain, Timeline{To: end}, name); err != nil {
		return err
	} else if !ok {
		return fmt.Errorf("records between numbers %d and %d: %w", name.From.Seq+1, end.Seq, ErrMissing)
	}
	base, err := a.Base(ctx, name)
	if err != nil {
		return coldAsLost(err)
	}
	w.noteBase(base)
	present, err := a.stored(ctx)
	if err != nil {
		return err
	}
	return coldAsLost(present.missing(ctx, a, base))
}

// Checked is the result of Verify.
type Checked struct {
	Segments, Bases, Chunks int
	Snapshots               int      // the number of snapshots that can be restored
	Bytes                   int64    // bytes read
	Damage                  []string // at most damageMax entries; empty if the archive is intact
}

// damageMax bounds the findings of Verify.
const damageMax = 100

// Verify checks that every object needed by a span or a named snapshot exists, and is not cold. If data is set, it also reads them all
// and reports its progress in objects.
func (a *Archive) Verify(ctx context.Context, data bool, progress func(done, total int)) (*Checked, error) {
	e, err := a.Entry(ctx)
	if err != nil {
		return nil, err
	}
	c := new(Checked)
	if e.Damage != nil {
		c.damaged(e.Damage)
	}
	if e.OnlyShares() {
		return c, a.verifyShared(ctx, e, data, c)
	}
	if e.Unwritten {
		c.Snapshots = len(e.Snapshots)
		return c, nil
	}
	return a.VerifyObjects(ctx, c, &e.Description, e.Manifest, data, progress)
}

// VerifyObjects adds to c what it finds of the volume's own objects, and returns c. h is nil if the volume has no
// manifest. If data is set, it reads all objects and reports its progress.
func (a *Archive) VerifyObjects(ctx context.Context, c *Checked, d *Description, h *Manifest, data bool, progress func(done, total int)) (_ *Checked, err error) {
	s := new(Overview)
	if h != nil {
		if s, err = a.Overview(ctx); err != nil {
			return nil, err
		}
	}
	c.Segments = len(s.segments)
	c.Damage = append(c.Damage, s.Missing...)
	if len(s.Spans) == 0 && len(s.Missing) == 0 {
		c.Damage = append(c.Damage, "there is no base yet: nothing can be restored before the first full backup")
	}
	present := map[Sum]Object{}
	err = a.Store.List(ctx, a.dir(chunksDir), "", func(o Object) error {
		if sum, ok := parseSum(o.Name); ok {
			present[sum] = o
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	bases := &baseCheck{a: a, c: c, present: present, needed: map[Sum]int{}, layers: map[Sum]bool{}}
	needed := bases.needed
	check := func(name BaseName, what string) bool { return bases.isComplete(ctx, name, what) }
	for _, span := range s.Spans {
		for _, name := range span.Bases {
			check(name, fmt.Sprintf("base of number %d", name.At.Seq))
		}
	}
	for _, x := range d.Snapshots {
		switch own := slices.Contains(s.own, x.baseName()); {
		case own && check(x.baseName(), "snapshot "+x.Name) || s.includes(x.Number):
			c.Snapshots++
		// A snapshot after the archive's end is no damage, because its records are still to be uploaded.
		case !own && !d.SameAs.Covers(x.Number) && len(s.Spans) > 0 && x.Number < s.Spans[len(s.Spans)-1].Last.Seq:
			c.damaged(fmt.Errorf("snapshot %s has no base, and the records up to its record number, %d, are missing; the servers store a base (full backup) while they have the snapshot", x.Name, x.Number))
		}
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	c.Chunks = len(needed)
	if !data {
		return c, a.reportUnusable(ctx, c, s, needed, present)
	}
	if err := a.verifyIndexes(ctx, c, s.segments); err != nil {
		return c, err
	}
	return c, a.readAll(ctx, c, s.segments, needed, present, progress)
}

// baseCheck collects the objects that bases need, and reports those that are missing.
type baseCheck struct {
	a       *Archive
	c       *Checked
	present map[Sum]Object
	needed  map[Sum]int  // the maximum length of each object that a base needs
	layers  map[Sum]bool // whether each layer is complete, by layer.Objects
}

// isComplete reports whether the store lists all objects of a base, and records the missing ones as damage. what names
// the base for the operator.
func (k *baseCheck) isComplete(ctx context.Context, name BaseName, what string) bool {
	b, err := k.a.Base(ctx, name)
	if err != nil {
		k.c.damaged(fmt.Errorf("%s: %w", what, err))
		return false
	}
	k.c.Bases++
	whole := true
	need := func(sum Sum, lengthMax int) bool {
		_, listed := k.present[sum]
		if !listed && (whole || k.needed[sum] == 0) {
			k.c.damaged(fmt.Errorf("%s: %w: chunk %s", what, ErrMissing, sum))
		}
		k.needed[sum] = max(k.needed[sum], lengthMax)
		whole = whole && listed
		return listed
	}
	for _, c := range b.chunks {
		need(c.sum, ChunkBytes)
	}
	for _, l := range b.Layers {
		intact, known := k.layers[l.Objects]
		if !known {
			intact = k.checkLayer(ctx, l, what, need)
			k.layers[l.Objects] = intact
		}
		if known && !intact && whole {
			k.c.damaged(fmt.Errorf("%s: this backup needs the blocks that were stored at record number %d, which are incomplete", what, l.Number))
		}
		whole = whole && intact
	}
	return whole
}

// checkLayer passes the objects of a layer to need, and reports whether all of them are there.
func (k *baseCheck) checkLayer(ctx context.Context, l layer, what string, need func(Sum, int) bool) bool {
	if !need(l.Objects, baseBytes) {
		return false
	}
	sums, err := k.a.objectsOf(ctx, l)
	if errors.Is(err, ErrCold) && k.present[l.Objects].Cold {
		return true // the layer's list of objects is cold, and is reported with the other cold objects
	}
	if err != nil {
		k.c.damaged(fmt.Errorf("%s: %w", what, err))
		return false
	}
	intact := need(l.Directory, baseBytes)
	for _, sum := range sums {
		intact = need(sum, ChunkBytes) && intact
	}
	return intact
}

// reportUnusable adds to c the needed objects that exist but are unusable, as far as the listings show: truncated, marked
// as damaged, or cold.
func (a *Archive) reportUnusable(ctx context.Context, c *Checked, s *Overview, needed map[Sum]int, present map[Sum]Object) error {
	marked, err := a.damageMarks(ctx)
	cold := 0
	for _, p := range s.segments {
		if s.cold[p] {
			cold++
		}
	}
	for _, sum := range slices.SortedFunc(maps.Keys(needed), compareSums) {
		switch o, listed := present[sum]; {
		case !listed:
		case o.Bytes < chunkMin || marked.appliesTo(sum, o):
			c.damaged(fmt.Errorf("chunk %s: %w", sum, ErrCorrupt))
		case o.Cold:
			cold++
		}
	}
	c.cold(cold)
	return err
}

// cold adds a single finding for all objects in cold storage, because a lifecycle rule moves thousands at once.
func (c *Checked) cold(objects int) {
	if objects > 0 {
		c.damaged(fmt.Errorf("%d of the chunks and objects of records cannot be read; for each, %w", objects, ErrCold))
	}
}

func (c *Checked) damaged(err error) {
	if len(c.Damage) < damageMax {
		c.Damage = append(c.Damage, err.Error())
	}
}

// readAll reads and checks the needed log segments and chunks.
func (a *Archive) readAll(ctx context.Context, c *Checked, segments []LogSegment, needed map[Sum]int, present map[Sum]Object, progress func(done, total int)) error {
	var sums []Sum
	for sum := range needed {
		if _, ok := present[sum]; ok {
			sums = append(sums, sum)
		}
	}
	done := 0
	cold := 0
	defer func() { c.cold(cold) }()
	visit := func(n int64, err error) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		switch {
		case errors.Is(err, ErrCold):
			cold++
		case IsDamage(err):
			c.damaged(err)
		case err != nil:
			return err // the store failed, not the object
		}
		c.Bytes += n
		done++
		progress(done, len(sums)+len(segments))
		return nil
	}
	type read struct {
		n   int64
		err error
	}
	err := prefetchSegments(ctx, a, segments, func(ctx context.Context, p LogSegment) (r read, _ error) {
		recs, err := a.records(ctx, p)
		for _, rec := range recs {
			r.n += int64(len(rec.Raw))
		}
		r.err = err
		return r, nil
	}, func(_ LogSegment, r read) error { return visit(r.n, r.err) })
	if err != nil {
		return err
	}
	return prefetch(ctx, sums, func(ctx context.Context, s Sum) (read, error) {
		b, err := a.chunk(ctx, s, needed[s])
		return read{int64(len(b)), err}, nil
	}, func(sum Sum, r read) error {
		if errors.Is(r.err, ErrCorrupt) {
			if err := a.noteDamage(ctx, sum); err != nil {
				r.err = fmt.Errorf("%w; the next base will not repair it: %w", r.err, err)
			}
		}
		return visit(r.n, r.err)
	})
}
