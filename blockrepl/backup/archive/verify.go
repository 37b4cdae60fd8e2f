package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: restore.Verify. Does: checks that a volume's objects exist and are intact. Goes to: the verify command.

// Checked is the result of Verify.
type Checked struct {
	Segments, Bases, Chunks int
	Snapshots               int      // the number of snapshots that can be restored
	Bytes                   int64    // bytes read
	Damage                  []string // at most damageMax entries; empty if the archive is intact
}

// damageMax bounds the findings of Verify.
const damageMax = 100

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
	present := map[Sum]objstore.Object{}
	err = a.Store.List(ctx, a.Dir(objstore.ChunksDir), "", func(o objstore.Object) error {
		if sum, ok := ParseSum(o.Name); ok {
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
		switch own := slices.Contains(s.own, x.BaseName()); {
		case own && check(x.BaseName(), "snapshot "+x.Name) || s.includes(x.Number):
			c.Snapshots++
		// A snapshot after the archive's end is no damage, because its records are still to be uploaded.
		case !own && !d.SameAs.Covers(x.Number) && len(s.Spans) > 0 && x.Number < s.Spans[len(s.Spans)-1].Last.Seq:
			c.Damaged(fmt.Errorf("snapshot %s has no base, and the records up to its record number, %d, are missing; the servers store a base (full backup) while they have the snapshot", x.Name, x.Number))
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
	present map[Sum]objstore.Object
	needed  map[Sum]int  // the maximum length of each object that a base needs
	layers  map[Sum]bool // whether each layer is complete, by layer.Objects
}

// isComplete reports whether the store lists all objects of a base, and records the missing ones as damage. what names
// the base for the operator.
func (k *baseCheck) isComplete(ctx context.Context, name BaseName, what string) bool {
	b, err := k.a.Base(ctx, name)
	if err != nil {
		k.c.Damaged(fmt.Errorf("%s: %w", what, err))
		return false
	}
	k.c.Bases++
	whole := true
	need := func(sum Sum, lengthMax int) bool {
		_, listed := k.present[sum]
		if !listed && (whole || k.needed[sum] == 0) {
			k.c.Damaged(fmt.Errorf("%s: %w: chunk %s", what, objstore.ErrMissing, sum))
		}
		k.needed[sum] = max(k.needed[sum], lengthMax)
		whole = whole && listed
		return listed
	}
	for _, c := range b.Chunks {
		need(c.Sum, ChunkBytes)
	}
	for _, l := range b.Layers {
		intact, known := k.layers[l.Objects]
		if !known {
			intact = k.checkLayer(ctx, l, what, need)
			k.layers[l.Objects] = intact
		}
		if known && !intact && whole {
			k.c.Damaged(fmt.Errorf("%s: this backup needs the blocks that were stored at record number %d, which are incomplete", what, l.Number))
		}
		whole = whole && intact
	}
	return whole
}

// checkLayer passes the objects of a layer to need, and reports whether all of them are there.
func (k *baseCheck) checkLayer(ctx context.Context, l Layer, what string, need func(Sum, int) bool) bool {
	if !need(l.Objects, BaseBytes) {
		return false
	}
	sums, err := k.a.objectsOf(ctx, l)
	if errors.Is(err, objstore.ErrCold) && k.present[l.Objects].Cold {
		return true // the layer's list of objects is cold, and is reported with the other cold objects
	}
	if err != nil {
		k.c.Damaged(fmt.Errorf("%s: %w", what, err))
		return false
	}
	intact := need(l.Directory, BaseBytes)
	for _, sum := range sums {
		intact = need(sum, ChunkBytes) && intact
	}
	return intact
}

// reportUnusable adds to c the needed objects that exist but are unusable, as far as the listings show: truncated, marked
// as damaged, or cold.
func (a *Archive) reportUnusable(ctx context.Context, c *Checked, s *Overview, needed map[Sum]int, present map[Sum]objstore.Object) error {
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
			c.Damaged(fmt.Errorf("chunk %s: %w", sum, objstore.ErrCorrupt))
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
		c.Damaged(fmt.Errorf("%d of the chunks and objects of records cannot be read; for each, %w", objects, objstore.ErrCold))
	}
}

// Damaged adds err to the damage found.
func (c *Checked) Damaged(err error) {
	if len(c.Damage) < damageMax {
		c.Damage = append(c.Damage, err.Error())
	}
}

// readAll reads and checks the needed log segments and chunks.
func (a *Archive) readAll(ctx context.Context, c *Checked, segments []LogSegment, needed map[Sum]int, present map[Sum]objstore.Object, progress func(done, total int)) error {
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
		case errors.Is(err, objstore.ErrCold):
			cold++
		case IsDamage(err):
			c.Damaged(err)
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
	err := PrefetchSegments(ctx, a, segments, func(ctx context.Context, p LogSegment) (r read, _ error) {
		recs, err := a.Records(ctx, p)
		for _, rec := range recs {
			r.n += int64(len(rec.Raw))
		}
		r.err = err
		return r, nil
	}, func(_ LogSegment, r read) error { return visit(r.n, r.err) })
	if err != nil {
		return err
	}
	return objstore.Prefetch(ctx, sums, func(ctx context.Context, s Sum) (read, error) {
		b, err := a.Chunk(ctx, s, needed[s])
		return read{int64(len(b)), err}, nil
	}, func(sum Sum, r read) error {
		if errors.Is(r.err, objstore.ErrCorrupt) {
			if err := a.NoteDamage(ctx, sum); err != nil {
				r.err = fmt.Errorf("%w; the next base will not repair it: %w", r.err, err)
			}
		}
		return visit(r.n, r.err)
	})
}
