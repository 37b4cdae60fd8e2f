package resync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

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

// Verification compares a slave's image with the master's, block by block, while clients write. It runs once.
//
// Comes from: the operator's verify. Does: finds out which blocks differ; with Repair, the master's bytes
// replace them. Goes to: Difference.
//
// Neither side pauses, so a mismatch may be a write that only one has applied yet. The log settles that. The
// master answers from an image that includes everything committed when the query arrived, hence everything
// applied here when it was sent (asked), and nothing above Applied. This server waits until it has reached
// Applied too, pauses its applier (at holds) and rereads the block. If no record between asked and holds
// touches the block, both images should have been equal there throughout, so the difference is real.
// Otherwise the block is queried again. The argument needs one unbroken history, so the verify fails if a
// resync drops the journal, or if a new epoch begins, which may discard data that the master's image held.
type Verification struct {
	Volume  Compared
	Image   *image.Image
	Tag     uint64
	Master  Transport
	Answers *Answers
	Epoch   record.Epoch // of that master
	Repair  bool
	Holes   bool  // the master answers hole queries
	Work    *Work // receives the progress
	Log     *slog.Logger

	found Difference
}

// Difference is the result of a Verification.
type Difference struct {
	Compared int64           // bytes
	Bytes    int64           // that differ, in whole Blocks
	Extents  []record.Extent // where, ascending; the first ExtentsMax
	Repaired bool            // the blocks were durably replaced
}

// Run compares the whole image. On error it also returns the differences found so far.
func (r *Verification) Run(ctx context.Context) (Difference, error) {
	size := r.Image.Size()
	r.Image.DropCache()
	for r.found.Compared < size {
		if err := r.next(ctx, size); err != nil {
			return r.found, fmt.Errorf("at offset %d: %w", r.found.Compared, err)
		}
	}
	if r.Repair && r.found.Bytes > 0 {
		// Report a repair only once it would survive a power cut.
		if err := r.Volume.Sync(); err != nil {
			return r.found, fmt.Errorf("make %d repaired bytes durable: %w", r.found.Bytes, err)
		}
		r.found.Repaired = true
	}
	return r.found, nil
}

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
	m, err := r.exchange(ctx, q)
	if err != nil {
		return plan{}, err
	}
	p, err := planOf(q, m)
	if err != nil {
		return p, fmt.Errorf("the master answered wrongly: %w", err)
	}
	return p.shared(r.Image)
}

// window compares one window, and rechecks each mismatching block.
func (r *Verification) window(ctx context.Context, off, n int64) error {
	asked, m, err := r.ask(ctx, off, n)
	if err != nil {
		return err
	}
	for i := range m.Chunks {
		k := &m.Chunks[i]
		for at := k.Offset; at < k.Offset+k.Length; at += Block {
			if err := r.block(ctx, asked, m, at, min(Block, off+n-at)); err != nil {
				return err
			}
		}
	}
	return nil
}

// block decides whether a block differs. m is an answer that covers it.
func (r *Verification) block(ctx context.Context, asked ImageVersion, m *wire.ExtentData, off, n int64) error {
	for range verifyTries {
		if err := r.Volume.Reach(ctx, m.Applied); err != nil {
			return err
		}
		decided, err := r.decide(asked, m, off, n)
		if err != nil || decided {
			return err
		}
		if asked, m, err = r.ask(ctx, off, n); err != nil {
			return err
		}
	}
	return fmt.Errorf("block at %d changes all the time: %w", off, replica.ErrTimeout)
}

// decide compares the block while the applier is paused. It returns false if the block was written meanwhile
// and must be queried again.
func (r *Verification) decide(asked ImageVersion, m *wire.ExtentData, off, n int64) (bool, error) {
	holds := r.Volume.Hold()
	defer r.Volume.Release()
	if holds.Resets != asked.Resets {
		return false, fmt.Errorf("%w: this server is being resynced; verify it afterwards", replica.ErrRefused)
	}
	if err := r.outdated(); err != nil {
		return false, err
	}
	touched, err := r.touched(asked.Seq+1, holds.Seq, record.Extent{Lo: off, Hi: off + n})
	if err != nil || touched {
		return false, err
	}
	theirs, err := bytesOf(m, off, n)
	if err != nil {
		return false, err
	}
	if theirs == nil {
		return true, nil // the master found it equal
	}
	ours := make([]byte, n)
	if err := r.Image.ReadAt(ours, off); err != nil {
		return false, err
	}
	if string(ours) == string(theirs) {
		return true, nil
	}
	r.differs(off, n)
	if !r.Repair {
		return true, nil
	}
	return true, r.Volume.Overwrite(image.Change{Kind: record.KindWrite, Off: off, Len: n, Data: theirs})
}

// differs notes a block; blocks come in ascending order.
func (r *Verification) differs(off, n int64) {
	r.found.Bytes += n
	x := r.found.Extents
	switch last := len(x) - 1; {
	case last >= 0 && x[last].Hi == off:
		x[last].Hi += n
	case len(x) < ExtentsMax:
		r.found.Extents = append(x, record.Extent{Lo: off, Hi: off + n})
	}
}

// touched reports whether any record in first..last changes x. It assumes so for records that are no longer
// kept.
func (r *Verification) touched(first, last record.Seq, x record.Extent) (bool, error) {
	for first <= last {
		recs, err := r.Volume.Records(first, last)
		if err != nil {
			r.Log.Debug("verify: records not kept", "seq", first, "err", err)
			return true, nil
		}
		for _, rec := range recs {
			if rec.Kind == record.KindResize || rec.Kind.ChangesImage() && rec.Extent().Overlaps(x) {
				return true, nil
			}
		}
		first = recs[len(recs)-1].Seq + 1
	}
	return false, nil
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

// ask sends a range's hashes to the master and waits for the response. It also returns the local image's
// Place from before the hashing.
func (r *Verification) ask(ctx context.Context, off, n int64) (ImageVersion, *wire.ExtentData, error) {
	asked := r.Volume.ImageVersion()
	hashes, err := r.Image.HashBlocks(nil, off, n, Block)
	if err != nil {
		return asked, nil, err
	}
	m, err := r.exchange(ctx, &wire.HashQuery{Epoch: r.Epoch, Offset: off, Block: Block, Length: n, Hashes: hashes})
	if err != nil {
		return asked, nil, err
	}
	if m.Offset != off || m.Length != n {
		return asked, nil, fmt.Errorf("the master answered for %d bytes at %d, asked were %d at %d", m.Length, m.Offset, n, off)
	}
	for i := range m.Chunks {
		if err := within(&m.Chunks[i], off, n); err != nil {
			return asked, nil, fmt.Errorf("the master answered wrongly: %w", err)
		}
	}
	return asked, m, nil
}

// exchange gives q an ID, and sends it until the master answers.
func (r *Verification) exchange(ctx context.Context, q *wire.HashQuery) (*wire.ExtentData, error) {
	id, answer := r.Answers.Ask()
	defer r.Answers.Drop(id)
	q.ID = id
	for range verifyAsks { // an overloaded master drops queries
		r.Master.Send(r.Tag, q)
		if m, err := r.await(ctx, answer); m != nil || err != nil {
			return m, err
		}
	}
	return nil, fmt.Errorf("%w: the master gave no answer for %v; its status and log may say why", replica.ErrTimeout, verifyAsks*askAgain)
}

// outdated returns an error once the epoch has changed.
func (r *Verification) outdated() error {
	if now := r.Volume.Epoch(); now != r.Epoch {
		return fmt.Errorf("%w: epoch %v has ended, %v is followed now; verify against its master", replica.ErrRefused, r.Epoch, now)
	}
	return nil
}

// await waits for a response, and returns nil after askAgain. It polls the epoch, because a deposed master
// stops answering while its link stays up.
func (r *Verification) await(ctx context.Context, answer <-chan *wire.ExtentData) (*wire.ExtentData, error) {
	again := time.NewTimer(askAgain)
	defer again.Stop()
	look := time.NewTicker(verifyPoll)
	defer look.Stop()
	for {
		if err := r.outdated(); err != nil {
			return nil, err
		}
		select {
		case m := <-answer:
			return m, nil
		case <-look.C:
		case <-again.C:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-r.Master.Done():
			return nil, errors.New("the link to the master was closed; try again")
		}
	}
}
