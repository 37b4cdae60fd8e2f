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

// vote decides by majority what each block of the window x should hold, and has the copies act on the result. It
// repeats the vote for blocks that clients are writing. read holds the copies' replies to the scrub's read of x.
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

// poll is one round of voting on the blocks of x that are not decided yet.
type poll struct {
	*pass
	x           record.Extent
	open        repair.Set
	read        []*readout // each copy's reply to the scrub's read; nil if it has not answered
	ballots     []*ballot  // each copy's ballot; nil if it has none that can be compared
	settlements []settlement
}

// changing returns the extents that were written while the copies cast their ballots, and so may differ without any
// damage. It drops the ballots of copies that are in another epoch or too far behind.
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

// count decides each open block from the ballots, and fills in the settlements. It returns the blocks that need another
// vote, because they differ and lie in written.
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

// decided adds a decided block to each copy's settlement. A copy with the winning content gives it a checksum if it has
// none; the others fetch the block from the winner.
func (t *poll) decided(b record.Extent, ballots []repair.Ballot, winner repair.Ballot) {
	// One matching checksum decides a block, but an absent copy may hold other content that matches its own checksum.
	// So without a majority or the operator's choice, an existing dispute stays until that copy votes.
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
		case o.Condition.Damaged() && winner.Server != t.choice.Server: // that copy repairs the block by itself, against its own checksum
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

// undecided adds a block without a majority to each copy's settlement as a dispute, with a copy that differs and those
// that did not vote.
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

// carryOut sends each copy its settlement, and adds the repairs to the scrub's report.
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
