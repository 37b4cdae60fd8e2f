package resync

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Compared is a Verification's view of its volume.
type Compared interface {
	Epoch() record.Epoch        // the epoch followed now; changes before the journal or the image does
	ImageVersion() ImageVersion // of the image
	Hold() ImageVersion         // keeps the image as it is until Release, which must come soon
	Release()
	Reach(context.Context, record.Seq) error // waits until the image holds all through a number
	// Records returns a non-empty prefix of the records from..to, or an error if they are not kept.
	Records(from, to record.Seq) ([]*record.Record, error)
	Overwrite(image.Change) error // of the image
	Sync() error                  // makes the image durable
}

// ImageVersion identifies a state of the image: its last number, and the journal that the number belongs to. Resets
// changes whenever the journal is dropped.
type ImageVersion struct {
	Seq    record.Seq
	Resets int
}

// Verification compares the local image with that of another copy, the source, block by block while clients
// write. It runs once.
//
// Comes from: the operator's verify. Does: finds the blocks that differ, and has the copies vote on each
// (vote.go); with Repair, corrects those in which the local image is outvoted. Goes to: Difference.
//
// No server pauses, so a mismatch may be a write that only one has applied yet. The log settles that. A master
// answers from an image that includes everything committed when the query arrived, hence everything applied
// here when it was sent (asked), and nothing above Applied. A slave answers from its image at exactly Applied,
// which may be below asked. This server waits until it has reached Applied too, pauses its applier (at holds)
// and rereads the block. If no record between the lower of those numbers and holds touches the block, the
// images should have been equal there throughout, so the difference is real. Otherwise the block is queried
// again. The argument needs one unbroken history, so the verify fails if a resync drops the journal, or if a new
// epoch begins, which may discard data that the master's image held.
type Verification struct {
	Volume  Compared
	Image   *image.Image
	Tag     uint64
	Self    record.ServerID
	Source  Transport
	Answers *Answers
	Epoch   record.Epoch // that this server and the source lead or follow
	// Voters lists the copies whose bytes count, normally Self and the source among them. LinkTo returns the link
	// to any other, or nil.
	Voters []record.ServerID
	LinkTo func(record.ServerID) Transport
	// Outvoted holds the extents in which standing findings call a copy damaged.
	Outvoted map[record.ServerID][]client.DifferentExtent
	Repair   bool
	Trust    bool  // a repair takes the source's bytes without a vote
	Holes    bool  // the source answers hole queries
	Work     *Work // receives the progress
	Log      *slog.Logger

	voters []*side // other than Self and the source
	found  Difference
}

// Blocks is a set of differing blocks.
type Blocks struct {
	Bytes   int64           // in whole Blocks
	Extents []record.Extent // where, ascending; the first ExtentsMax
}

// add notes a block; blocks come in ascending order.
func (b *Blocks) add(x record.Extent) {
	b.Bytes += x.Len()
	switch last := len(b.Extents) - 1; {
	case last >= 0 && b.Extents[last].Hi == x.Lo:
		b.Extents[last].Hi = x.Hi
	case len(b.Extents) < ExtentsMax:
		b.Extents = append(b.Extents, x)
	}
}

// Difference is the result of a Verification. A block with damage in several places may count more than once.
type Difference struct {
	Compared      int64  // bytes
	Blocks               // that differed
	Repaired      int64  // bytes that were corrected durably
	Left          Blocks // that still differ, for one of these reasons:
	Damaged       Blocks // the local image is outvoted
	SourceDamaged Blocks // the source is outvoted
	Undecided     int64  // bytes without a majority
	SourceSuspect Blocks // the source is outvoted, or there is no majority
	// Absent lists the voters that did not vote on an undecided block.
	Absent []record.ServerID
}

// Run compares the whole image. On error it also returns the differences found so far.
func (r *Verification) Run(ctx context.Context) (Difference, error) {
	for _, id := range r.Voters {
		if id != r.Self && id != r.Source.Peer() && !r.trusts() {
			r.voters = append(r.voters, &side{id: id, link: r.LinkTo(id)})
		}
	}
	r.Image.DropCache()
	var err error
	for size := r.Image.Size(); r.found.Compared < size && err == nil; {
		if err = r.next(ctx, size); err != nil {
			err = fmt.Errorf("at offset %d: %w", r.found.Compared, err)
		}
	}
	if n := r.found.Repaired; n > 0 {
		// Report a repair only once it would survive a power cut.
		if failed := r.Volume.Sync(); failed != nil {
			r.found.Repaired = 0
			err = cmp.Or(err, fmt.Errorf("make %d repaired bytes durable: %w", n, failed))
		}
	}
	return r.found, err
}

func (r *Verification) trusts() bool { return r.Repair && r.Trust }

// next makes a plan from Compared on, and carries it out.
func (r *Verification) next(ctx context.Context, size int64) error {
	p, err := r.plan(ctx, r.found.Compared, size)
	if err != nil {
		return err
	}
	reach := func(off int64) {
		r.found.Compared = off
		r.Work.Reach(off)
	}
	r.Work.effort.rest.Store(p.work(size))
	for x := range p.windows() {
		reach(x.Lo)
		if err := r.window(ctx, x.Lo, x.Len()); err != nil {
			return err
		}
		r.Work.effort.spend(x.Len())
	}
	reach(p.Hi)
	return nil
}

// plan skips the holes of both images. They are mapped at different times, but a record in between changes both
// alike.
func (r *Verification) plan(ctx context.Context, off, end int64) (plan, error) {
	if !r.Holes {
		return plan{Extent: record.Extent{Lo: off, Hi: end}}, nil
	}
	q := holeQuery(r.Epoch, 0, off, end)
	m, err := r.exchange(ctx, r.Source, q, forSource)
	if err != nil {
		return plan{}, err
	}
	p, err := planOf(q, m)
	if err != nil {
		return p, fmt.Errorf("server %s answered wrongly: %w", r.Source.Peer(), err)
	}
	return p.shared(r.Image)
}

// window compares one window, and rechecks each mismatching block.
func (r *Verification) window(ctx context.Context, off, n int64) error {
	source := side{id: r.Source.Peer(), link: r.Source}
	if err := r.ask(ctx, &source, off, n, forSource); err != nil {
		return err
	}
	for i := range source.m.Chunks {
		k := &source.m.Chunks[i]
		for at := k.Offset; at < k.Offset+k.Length; at += Block {
			if err := r.block(ctx, source, record.Extent{Lo: at, Hi: min(at+Block, off+n)}, k.Offset+k.Length); err != nil {
				return err
			}
		}
	}
	return nil
}

// block settles the block x, which the source's answer covers. The mismatch runs on to end, so the voters are
// asked for all of that at once.
func (r *Verification) block(ctx context.Context, source side, x record.Extent, end int64) error {
	for polls, try := 0, 0; try < verifyTries; try++ {
		if source.m == nil {
			if err := r.ask(ctx, &source, x.Lo, x.Len(), forSource); err != nil {
				return err
			}
		}
		upto := source.m.Applied
		for _, v := range r.voters {
			if v.covers(x.Lo) {
				upto = max(upto, v.m.Applied)
			}
		}
		if err := r.Volume.Reach(ctx, upto); err != nil {
			return err
		}
		decided, err := r.decide(&source, x, polls >= votePolls)
		if err != nil || decided {
			return err
		}
		if source.m != nil { // the difference is real, and votes are missing
			if polls++; polls > 1 {
				clock.Sleep(ctx, lagPause)
			}
			r.poll(ctx, x.Lo, max(end, x.Hi))
		} else if source.id != r.Epoch.Server {
			clock.Sleep(ctx, lagPause)
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return fmt.Errorf("block at %d changes all the time: %w", x.Lo, replica.ErrTimeout)
}

// poll asks for the missing votes on [lo, hi). A voter that does not answer is not asked again, since each
// attempt would cost voteWait.
func (r *Verification) poll(ctx context.Context, lo, hi int64) {
	for _, v := range r.voters {
		if v.link == nil || v.covers(lo) {
			continue
		}
		if err := r.ask(ctx, v, lo, hi-lo, forVoter); err != nil {
			r.Log.Warn("verify continues without the vote of a copy", "server", v.id.String(), "err", err)
			v.link = nil
		}
	}
}

// decide compares the block while the applier is paused. It returns false if the source must be asked again or,
// unless final is set, a voter.
func (r *Verification) decide(source *side, x record.Extent, final bool) (bool, error) {
	holds := r.Volume.Hold()
	defer r.Volume.Release()
	if holds.Resets != source.asked.Resets {
		return false, fmt.Errorf("%w: this server is being resynced; verify it afterwards", replica.ErrRefused)
	}
	if err := r.outdated(); err != nil {
		return false, err
	}
	ours := make([]byte, x.Len())
	if err := r.Image.ReadAt(ours, x.Lo); err != nil {
		return false, err
	}
	theirs, err := r.content(source, holds, x, ours)
	if theirs == nil || bytes.Equal(ours, theirs) {
		return theirs != nil, err
	}
	if r.trusts() {
		return true, r.settle(x, verdict{better: theirs}, nil)
	}
	var votes []vote
	cast := func(id record.ServerID, data []byte) {
		votes = append(votes, vote{data, overlaps(r.Outvoted[id], x.Lo, x.Len())})
	}
	var absent []record.ServerID
	if slices.Contains(r.Voters, r.Self) {
		cast(r.Self, ours)
	}
	if slices.Contains(r.Voters, source.id) {
		cast(source.id, theirs)
	}
	for _, v := range r.voters {
		switch data, err := r.content(v, holds, x, ours); {
		case err != nil:
			return false, err
		case data != nil:
			cast(v.id, data)
		case v.link != nil && !final:
			return false, nil
		default:
			absent = append(absent, v.id)
		}
	}
	return true, r.settle(x, judge(ours, theirs, votes, len(absent)), absent)
}

// content returns the bytes that s has in block x. It returns nil, and drops the answer of s, if that answer
// cannot be compared with the local image at holds.
func (r *Verification) content(s *side, holds ImageVersion, x record.Extent, ours []byte) ([]byte, error) {
	if !s.covers(x.Lo) {
		return nil, nil
	}
	since := s.asked.Seq
	if s.id != r.Epoch.Server {
		since = min(since, s.m.Applied)
	}
	if s.asked.Resets != holds.Resets || s.asked.Seq-since > lagMax || r.touched(since+1, holds.Seq, x) {
		s.m = nil
		return nil, nil
	}
	theirs, err := bytesOf(s.m, x.Lo, x.Len())
	if theirs == nil && err == nil {
		return ours, nil // the peer found it equal
	}
	return theirs, err
}

// settle counts a differing block, and repairs it if asked. The applier is paused.
func (r *Verification) settle(x record.Extent, v verdict, absent []record.ServerID) error {
	d := &r.found
	d.add(x)
	var err error
	if v.better != nil && r.Repair {
		if err = r.Volume.Overwrite(image.Change{Kind: record.KindWrite, Off: x.Lo, Len: x.Len(), Data: v.better}); err == nil {
			d.Repaired, v.better = d.Repaired+x.Len(), nil
		}
	}
	if v.better != nil {
		d.Damaged.add(x)
	}
	if v.sourceDamaged {
		d.SourceDamaged.add(x)
	}
	if v.undecided {
		d.Undecided += x.Len()
		d.Absent = slices.Compact(slices.SortedFunc(slices.Values(append(d.Absent, absent...)), record.ServerID.Compare))
	}
	if v.sourceDamaged || v.undecided {
		d.SourceSuspect.add(x)
	}
	if v.better != nil || v.sourceDamaged || v.undecided {
		d.Left.add(x)
	}
	return err
}

// touched reports whether any record in first..last changes x. It assumes so for records that are no longer
// kept.
func (r *Verification) touched(first, last record.Seq, x record.Extent) bool {
	for first <= last {
		recs, err := r.Volume.Records(first, last)
		if err != nil {
			r.Log.Debug("verify: records not kept", "seq", first, "err", err)
			return true
		}
		for _, rec := range recs {
			if rec.Kind == record.KindResize || rec.Kind.ChangesImage() && rec.Extent().Overlaps(x) {
				return true
			}
		}
		first = recs[len(recs)-1].Seq + 1
	}
	return false
}

// bytesOf returns a block's data from a response, or nil if the block did not differ.
func bytesOf(m *wire.ExtentData, off, n int64) ([]byte, error) {
	for i := range m.Chunks {
		k := &m.Chunks[i]
		if k.Offset > off || off+n > k.Offset+k.Length {
			continue
		}
		ch, _, err := changeOf(k, m.Offset, m.Length, nil)
		if err != nil {
			return nil, err
		}
		if ch.Kind != record.KindWrite {
			return make([]byte, n), nil
		}
		return ch.Data[off-k.Offset:][:n], nil
	}
	return nil, nil
}
