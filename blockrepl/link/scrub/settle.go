package scrub

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a window in which the digests differ, or some blocks are in doubt. Does: collects a ballot of each
// copy, and has repair.Vote decide each block. Goes to: the copies, which adopt, take or record the blocks (answer.go).
//
// No copy pauses, so a difference may be a write that only some have applied. The log settles that: if no record between
// the lowest and the highest number of the ballots touches the block, all copies should hold the same bytes there.
// Otherwise the block is voted on again.

// vote settles the window x. read holds the copies' replies to its read.
func (p *pass) vote(ctx context.Context, x record.Extent, read []*readout) error {
	open := repair.Set{x}
	for try := 0; try < stepTries && len(open) > 0; try++ {
		if try > 1 && !clock.Sleep(ctx, stepPause) {
			return ctx.Err()
		}
		t := poll{pass: p, x: open.Span(), open: open, read: read}
		var err error
		if t.ballots, err = askAll(ctx, p, ballotRoute, p.query(t.x)); err != nil {
			return err
		}
		open = t.count(t.changing(ctx))
		if err := t.carryOut(ctx); err != nil {
			return err
		}
	}
	return nil
}

// poll is one vote on the open blocks of x.
type poll struct {
	*pass
	x           record.Extent
	open        repair.Set
	read        []*readout // by copy; nil if it has none
	ballots     []*ballot  // likewise
	settlements []settlement
}

// changing returns the bytes that may differ because of writes. It drops the ballots that cannot be compared.
func (t *poll) changing(ctx context.Context) (written repair.Set) {
	own := t.ballots[0]
	low := own.Low
	high := own.High
	for i, b := range t.ballots {
		switch {
		case b == nil:
		case b.Epoch.IsZero() || b.Epoch != own.Epoch || b.Low+lagMax/2 < own.Low:
			t.ballots[i] = nil
		default:
			low = min(low, b.Low)
			high = max(high, b.High)
		}
	}
	t.catchUp(ctx, high)
	err := t.eachRecord(low+1, high, func(rec *record.Record) error {
		if x := repair.Touches(rec); x.Overlaps(t.x) {
			written = append(written, x)
		}
		return nil
	})
	if now := t.v.Position(); err != nil || now.Epoch != own.Epoch || now.Applied < high {
		return repair.Set{t.x}
	}
	return repair.Set(nil).With(written...)
}

// count votes on each open block, and returns those that need another vote.
func (t *poll) count(written repair.Set) (again repair.Set) {
	t.settlements = make([]settlement, len(t.copies))
	ballots := make([]repair.Ballot, len(t.copies))
	for i := range blocksIn(t.x) {
		b := blockOf(t.x, i)
		if !t.open.Overlaps(b) {
			continue
		}
		for j, r := range t.ballots {
			ballots[j] = (repair.Ballot{Server: t.copies[j].id, Condition: repair.Missing})
			if r != nil {
				ballots[j].Condition, ballots[j].Hash, ballots[j].Origin = r.Conditions[i], hashAt(r.Hashes, i), r.Origin
			}
		}
		differ := slices.ContainsFunc(ballots, func(o repair.Ballot) bool { return o.Condition.Damaged() || o.Hash != ballots[0].Hash })
		if differ && written.Overlaps(b) {
			again.Append(b)
			continue
		}
		switch outcome, winner := repair.Vote(ballots, t.choice); outcome {
		case repair.Decided:
			t.decided(b, ballots, ballots[winner])
		case repair.Undecided:
			t.undecided(b, ballots)
		}
	}
	return again
}

// decided orders each copy to adopt the block, or to take it from the winner.
func (t *poll) decided(b record.Extent, ballots []repair.Ballot, winner repair.Ballot) {
	// One sum decides a block, but an absent copy may have another. Then a dispute stays until that copy votes.
	agree := 0
	for _, o := range ballots {
		if !o.Condition.Damaged() && o.Hash == winner.Hash {
			agree++
		}
	}
	ends := 2*agree > len(ballots) || !slices.Contains(t.ballots, nil) || winner.Server == t.choice.Server
	for j, o := range ballots {
		settled := &t.settlements[j]
		right := o.Hash == winner.Hash
		if ends {
			settled.Decided.Append(b)
		}
		switch {
		case t.ballots[j] == nil, o.Condition == repair.Good && right:
		case o.Condition.Damaged() && winner.Server != t.choice.Server: // it repairs the block by itself, against its own sum
		case !ends && t.now().Dispute.Undecided.Overlaps(b):
		case o.Condition == repair.Unchecked && right:
			settled.Adopt.Append(b)
		default:
			k := slices.IndexFunc(settled.Take, func(k take) bool { return k.From == winner.Server })
			if k < 0 {
				k = len(settled.Take)
				settled.Take = append(settled.Take, take{From: winner.Server})
			}
			settled.Take[k].Blocks.Append(b)
		}
	}
}

// undecided has each copy that voted record the difference.
func (t *poll) undecided(b record.Extent, ballots []repair.Ballot) {
	for j, own := range ballots {
		d := &t.settlements[j].Dispute
		d.Undecided.Append(b)
		d.Absent = nil
		for k, o := range ballots {
			if t.ballots[k] == nil {
				d.Absent = append(d.Absent, o.Server)
			} else if k != j && !o.Condition.Damaged() && (o.Hash != own.Hash || d.Rival.IsZero()) {
				d.Rival = o.Server
			}
		}
	}
}

// carryOut sends the orders, and counts the results.
func (t *poll) carryOut(ctx context.Context) error {
	var altered repair.Set
	for _, order := range t.settlements {
		for _, k := range order.Take {
			altered = altered.With(k.Blocks...)
		}
	}
	t.each(ctx, func(ctx context.Context, j int) error {
		if t.ballots[j] == nil {
			return nil
		}
		c := t.copies[j]
		q := t.settlements[j]
		q.Range = t.x
		q.Altered = altered
		if len(q.Adopt) > 0 {
			q.Hashes = t.ballots[j].Hashes
		}
		r, err := settleRoute.call(ctx, t.Scrubber, c.id, q)
		if err != nil {
			return err
		}
		counted := t.read[j].Damaged
		c.wrong.add(r.Repaired.With(r.Damaged...).Without(counted...))
		c.repaired.add(r.Repaired)
		c.lost.bytes -= counted.Bytes() - counted.Without(r.Repaired...).Bytes()
		return nil
	})
	if found := t.settlements[0].Dispute; len(found.extents()) > 0 {
		d := &t.pass.dispute
		d.Undecided, d.Outvoted = d.Undecided.With(found.Undecided...).Coarse(extentsMax), d.Outvoted.With(found.Outvoted...).Coarse(extentsMax)
		d.Rival, d.Absent, d.Number, d.Time = found.Rival, found.Absent, t.v.Position().Applied, t.v.Wall().UTC()
	}
	return t.copies[0].out
}
