package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
	present, err := a.StoredChunks(ctx)
	if err != nil {
		return nil, err
	}
	for i := 0; data && i < len(present.list); i++ { // reading shows which chunks are damaged, and which were thawed
		present.list[i].damaged = false
		present.list[i].cold = false
	}
	plan := a.EmptyPlan()
	for _, span := range s.Spans {
		for _, name := range span.Bases {
			if err := a.verifyBase(ctx, name, present, plan); err != nil {
				c.Damaged(err)
			}
		}
	}
	for _, x := range d.Snapshots {
		own := slices.Contains(s.own, x.BaseName())
		var damage error
		if own {
			damage = a.verifyBase(ctx, x.BaseName(), present, plan)
		}
		if damage != nil {
			c.Damaged(fmt.Errorf("snapshot %s: %w", x.Name, damage))
		}
		switch {
		case own && damage == nil || s.includes(x.Number):
			c.Snapshots++
		// A snapshot after the archive's end is no damage, because its records are still to be uploaded.
		case !own && !d.SameAs.Covers(x.Number) && len(s.Spans) > 0 && x.Number < s.Spans[len(s.Spans)-1].Last.Seq:
			c.Damaged(fmt.Errorf("snapshot %s has no base, and the records up to its record number, %d, are missing; the servers store a base (full backup) while they have the snapshot", x.Name, x.Number))
		}
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	c.Bases = len(plan.Bases)
	c.Chunks = len(plan.Chunks)
	if !data {
		c.cold(len(slices.DeleteFunc(slices.Clone(s.segments), func(p LogSegment) bool { return !s.cold[p] })))
		return c, nil
	}
	if err := a.verifyIndexes(ctx, c, s.segments); err != nil {
		return c, err
	}
	listed := slices.DeleteFunc(plan.Chunks, func(sum Sum) bool { return !present.Find(sum).listed })
	return c, a.readAll(ctx, c, s.segments, listed, progress)
}

// verifyBase adds a base to the plan, and returns an error for its first object that the listing lacks.
func (a *Archive) verifyBase(ctx context.Context, name BaseName, present *StoredChunks, plan *Plan) error {
	b, err := a.Base(ctx, name)
	if err != nil {
		return err
	}
	_, err = plan.add(ctx, b)
	return cmp.Or(present.Missing(ctx, a, b), err)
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
func (a *Archive) readAll(ctx context.Context, c *Checked, segments []LogSegment, sums []Sum, progress func(done, total int)) error {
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
		b, err := a.Chunk(ctx, s, BaseBytes)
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
