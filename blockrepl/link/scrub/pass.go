package scrub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the schedule (chores.go) or the operator (verify.go). Does: walks the volume in windows, past the holes
// that all copies share, and has every copy read and repair each window. Goes to: settle.go where their digests differ.

// pass is one scrub that this copy leads.
type pass struct {
	*Scrubber
	hurry    bool
	partial  bool // it examines only some extents
	choice   repair.Choice
	progress func(off int64) error // is called before each window; an error ends the pass

	copies  []*voter // the copies that take part, the local one first
	dispute Dispute  // all the differences that this pass could not repair
}

// voter is one copy in a pass.
type voter struct {
	id  record.ServerID
	out error // why the copy has dropped out of the scrub, or nil

	wrong, repaired, lost tally
}

// tally adds up the bytes of blocks for a scrub's report, and lists the first extents of those blocks.
type tally struct {
	bytes int64
	first repair.Set
}

func (t *tally) add(s repair.Set) {
	t.bytes += s.Bytes()
	if len(s) > 0 && len(t.first) < listMax {
		t.first = t.first.With(s...)
	}
}

// newPass returns a scrub of the volume's current copies. It leaves out the target of a running move until that is in
// sync, because it has nothing to compare yet.
func (s *Scrubber) newPass() *pass {
	p := &pass{Scrubber: s, copies: []*voter{{id: s.self}}, progress: func(int64) error { return nil }}
	r := s.v.Position().Roster
	for _, id := range roster.Without(r.Copies(), s.self) {
		if id != r.Move.To || r.HasInSync(id) {
			p.copies = append(p.copies, &voter{id: id})
		}
	}
	return p
}

// run scrubs from off to the end.
func (p *pass) run(ctx context.Context, off int64) error {
	skipped := off
	for x := (record.Extent{Lo: off, Hi: min(off+pieceBytes, p.img.Size())}); ; {
		if err := p.progress(x.Lo); err != nil {
			return err
		}
		next, err := p.window(ctx, skipped, x)
		if err != nil || x.Len() == 0 {
			return err
		}
		skipped = x.Hi
		x = nextWindow(x.Hi, p.img.Size(), next)
		x.Hi = x.Lo + p.gate.Portion(x.Len())
	}
}

// revisit scrubs only the given extents, without advancing the position of the regular scrub.
func (p *pass) revisit(ctx context.Context, where repair.Set) error {
	p.partial = true
	for _, x := range where.Within(record.Extent{Hi: p.img.Size()}) {
		for _, piece := range pieces(x) {
			if _, err := p.window(ctx, piece.Lo, piece); err != nil {
				return err
			}
		}
	}
	return nil
}

// nextWindow returns the next range to scrub at or after off, skipping the holes that all copies share. next holds each
// copy's next run of data. The range is empty at the end of the image.
func nextWindow(off, size int64, next []record.Extent) record.Extent {
	next = slices.DeleteFunc(next, func(x record.Extent) bool { return x.Len() <= 0 || x.Hi <= off || x.Lo >= size })
	if len(next) == 0 || off%repair.Block != 0 { // off is unaligned only if the volume has grown after its short last block was read
		return record.Extent{Lo: size, Hi: size}
	}
	first := slices.MinFunc(next, func(a, b record.Extent) int { return cmp.Or(cmp.Compare(a.Lo, b.Lo), cmp.Compare(b.Hi, a.Hi)) })
	lo := max(off, first.Lo/pieceBytes*pieceBytes)
	return record.Extent{Lo: lo, Hi: min((min(first.Hi, size)+pieceBytes-1)/pieceBytes*pieceBytes, lo+windowBytes, size)}
}

// window has all copies scrub x, and holds a vote if their digests differ or a block is in doubt. It returns each
// copy's next run of data.
func (p *pass) window(ctx context.Context, skipped int64, x record.Extent) (next []record.Extent, err error) {
	agreed := !slices.ContainsFunc(p.copies, func(c *voter) bool { return c.out != nil })
	replies, err := askAll(ctx, p, readRoute, reading{query: p.query(x), Skipped: skipped, Agreed: agreed, Partial: p.partial, Hurry: p.hurry})
	if err != nil {
		return nil, err
	}
	equal := true
	for i, r := range replies {
		if r == nil {
			continue
		}
		c := p.copies[i]
		c.wrong.add(r.Repaired.With(r.Damaged...))
		c.repaired.add(r.Repaired)
		c.lost.add(r.Damaged)
		next = append(next, r.Next)
		equal = equal && !r.Doubtful && r.Digest == replies[0].Digest
	}
	if equal || x.Len() == 0 {
		return next, nil
	}
	return next, p.vote(ctx, x, replies)
}

func (p *pass) query(x record.Extent) query { return query{x, p.v.Position().Applied} }

// each calls ask, in parallel, with the index of every copy that still takes part. A copy for which ask fails drops out
// of the scrub.
func (p *pass) each(ctx context.Context, ask func(ctx context.Context, i int) error) {
	var all sync.WaitGroup
	for i, c := range p.copies {
		if c.out == nil {
			all.Go(func() { c.out = ask(ctx, i) })
		}
	}
	all.Wait()
}

// askAll sends q to every copy that still takes part. It repeats a request that fails quickly, as requests do for a
// moment after a failover or a resize. A copy that keeps failing has a nil reply. askAll returns an error only if the
// local copy fails or ctx ends.
func askAll[Request request, Answer answer](ctx context.Context, p *pass, rt route[Request, Answer], q Request) ([]*Answer, error) {
	replies := make([]*Answer, len(p.copies))
	p.each(ctx, func(ctx context.Context, i int) (err error) {
		for range stepTries {
			replies[i], err = rt.call(ctx, p.Scrubber, p.copies[i].id, q)
			if err == nil || errors.Is(err, errNoLink) || errors.Is(err, context.DeadlineExceeded) || !clock.Sleep(ctx, stepPause) {
				break
			}
		}
		return err
	})
	if err := cmp.Or(ctx.Err(), p.copies[0].out); errors.Is(err, errNotConsistent) {
		return nil, fmt.Errorf("%w: this server does not follow a master now", replica.ErrRefused)
	} else if err != nil {
		return nil, fmt.Errorf("at offset %d: %w", q.extent().Lo, err)
	}
	return replies, nil
}
