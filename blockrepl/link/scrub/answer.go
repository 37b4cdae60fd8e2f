package scrub

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/zeebo/xxh3"
)

// Comes from: ask.go, on a peer or here. Does: reads, repairs or adopts the local blocks. Goes to: the sender.

var errNotWhole = errors.New("its copy is failed, or is not yet following a master")

// Receive handles a peer's message without blocking.
func (s *Scrubber) Receive(from Transport, m *wire.Scrub) {
	if m.Reply {
		s.replies.Deliver(m.ID, m.Body)
		return
	}
	send := func(r *reply, err error) {
		if err != nil {
			r = &reply{Err: err.Error()}
		}
		body, _ := json.Marshal(r) // plain values only
		from.Send(s.tag, &wire.Scrub{ID: m.ID, Reply: true, Body: body})
	}
	q, slots := new(request), s.steps
	if err := json.Unmarshal(m.Body, q); err != nil {
		send(nil, fmt.Errorf("decode request: %w", err))
		return
	}
	if q.Do == doFetch { // steps wait for fetches, so they must not take their slots
		slots = s.fetches
	}
	select {
	case slots <- struct{}{}:
	default:
		send(nil, errors.New("it is busy"))
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.jobs.Go(func(context.Context) {
		defer func() { <-slots }()
		ctx, cancel := context.WithTimeout(s.ctx, stepWait)
		defer cancel()
		send(s.answer(ctx, from.Peer(), q))
	})
}

func (s *Scrubber) answer(ctx context.Context, from record.ServerID, q *request) (*reply, error) {
	if s.img == nil {
		return nil, errors.New("it has no image")
	}
	if err := q.check(); err != nil {
		return nil, err
	}
	switch q.Do {
	case doFetch:
		return s.lend(ctx, q)
	case doRotting:
		s.mu.Lock()
		defer s.mu.Unlock()
		s.rotting[from] = time.Now()
		return &reply{}, nil
	}
	if !s.v.Position().Whole {
		return nil, errNotWhole
	}
	s.catchUp(ctx, q.Number)
	switch q.Do {
	case doRead:
		return s.read(ctx, q)
	case doBallot:
		return s.ballot(q.Range, false)
	case doSettle:
		return s.settle(ctx, q)
	}
	return nil, fmt.Errorf("it does not know the request %q", q.Do)
}

// check rejects a request that would cost unbounded memory, or reach outside its range.
func (q *request) check() error {
	x, limit := q.Range, int64(windowBytes)
	if q.Do == doFetch {
		limit = pieceBytes
	}
	outside := func(b record.Extent) bool {
		return b.Lo < x.Lo || b.Lo%repair.Block != 0 || b.Hi <= b.Lo || b.Hi > x.Hi
	}
	if x.Lo < 0 || x.Hi < x.Lo || x.Len() > limit || x.Len() > 0 && x.Lo%repair.Block != 0 || q.Skipped < 0 || q.Skipped > x.Lo ||
		len(q.Adopt) > 0 && len(q.Hashes) != blocksIn(x)*hashBytes || slices.ContainsFunc(q.Adopt, outside) ||
		slices.ContainsFunc(q.Take, func(t take) bool { return slices.ContainsFunc(t.Blocks, outside) }) {
		return fmt.Errorf("the %s of %s has a wrong shape", q.Do, x)
	}
	return nil
}

// catchUp waits briefly for the image to reach a number. The reply's numbers show whether it did.
func (s *Scrubber) catchUp(ctx context.Context, seq record.Seq) {
	ctx, cancel := context.WithTimeout(ctx, reachWait)
	defer cancel()
	_ = s.v.Reach(ctx, seq)
}

// stamped runs read, and notes in its reply which records the bytes include.
func (s *Scrubber) stamped(read func(*reply) error) (*reply, error) {
	before := s.v.Position()
	r := &reply{Low: before.Applied}
	if err := read(r); err != nil {
		return nil, err
	}
	after := s.v.Position()
	r.High = max(r.Low, after.Applying)
	if before.continues(after) {
		r.Epoch = before.Epoch
	}
	return r, nil
}

// lend answers a fetch. Even an image in the middle of a resync answers, since the asking copy has the sum.
func (s *Scrubber) lend(ctx context.Context, q *request) (*reply, error) {
	x := q.Range
	r, err := s.stamped(func(r *reply) (err error) {
		r.Data = make([]byte, x.Len())
		r.Conditions, err = s.inspect(r.Data, x.Lo, false)
		return err
	})
	if err != nil {
		return nil, err
	}
	found := damagedIn(x, r.Conditions)
	if !r.Epoch.IsZero() {
		s.MendLater(found)
	}
	if q.Snapshot != 0 && r.High > q.Number {
		r.Past = make([]byte, x.Len())
		for _, b := range (repair.Set{x}).Without(found...) { // reading the others would wait for their repair
			_ = s.v.PastAt(ctx, q.Snapshot, part(r.Past, x, b), b.Lo) // the sender has the sums
		}
	}
	return r, nil
}

// damagedIn returns the damaged blocks of x.
func damagedIn(x record.Extent, conditions []repair.Condition) (found repair.Set) {
	for i, c := range conditions {
		if c.Damaged() {
			found.Append(blockOf(x, i))
		}
	}
	return found
}

// ballot hashes each block of x.
func (s *Scrubber) ballot(x record.Extent, fromDisk bool) (*reply, error) {
	return s.stamped(func(r *reply) error {
		buf := record.Alloc(pieceBytes)
		defer record.Free(buf)
		r.Origin = s.now().Origin
		for _, piece := range pieces(x) {
			p := buf[:piece.Len()]
			conditions, err := s.inspect(p, piece.Lo, fromDisk)
			if err != nil {
				return err
			}
			r.Conditions, r.Hashes = append(r.Conditions, conditions...), appendHashes(r.Hashes, p)
		}
		return nil
	})
}

func appendHashes(dst, p []byte) []byte {
	for block := range slices.Chunk(p, repair.Block) {
		dst = binary.LittleEndian.AppendUint64(dst, xxh3.Hash(block))
	}
	return dst
}

func hashAt(hashes []byte, i int) uint64 { return binary.LittleEndian.Uint64(hashes[i*hashBytes:]) }

// read is this copy's part in one window of a scrub.
func (s *Scrubber) read(ctx context.Context, q *request) (*reply, error) {
	x, before := q.Range, s.now().Wear.Blocks
	b, err := s.readInTurn(ctx, q)
	if err != nil {
		return nil, err
	}
	if s.isAccepting() { // a repair would undo the changes that Accept has not reached
		return nil, errors.New("its image is being accepted")
	}
	r := &reply{}
	if found := damagedIn(x, b.Conditions); len(found) > 0 {
		r.Damaged = s.mend(ctx, found, forReader)
		r.Repaired = found.Without(r.Damaged...)
		if b, err = s.ballot(x, false); err != nil {
			return nil, err
		}
	}
	st := s.now()
	r.Epoch, r.Low, r.High, r.Digest = b.Epoch, b.Low, b.High, xxh3.Hash(b.Hashes)
	r.Doubtful = slices.ContainsFunc(b.Conditions, func(c repair.Condition) bool { return c != repair.Good }) || st.Dispute.extents().Overlaps(x)
	if r.Next, err = s.nextData(x.Hi); err != nil {
		return nil, err
	}
	if skipped := (record.Extent{Lo: q.Skipped, Hi: x.Lo}); q.Agreed && skipped.Len() > 0 {
		if err := s.adoptHoles(skipped); err != nil {
			return nil, err
		}
		if st.Dispute.extents().Overlaps(skipped) {
			s.update(func(st *State) { st.Dispute.end(repair.Set{skipped}) })
		}
	}
	return r, s.advance(q, before)
}

// readInTurn reads the window from the disk. It rests afterwards, so that all copies read the next one at the same time.
func (s *Scrubber) readInTurn(ctx context.Context, q *request) (b *reply, err error) {
	err = s.inTurn(ctx, q.Hurry, q.Range.Len(), func() (err error) {
		b, err = s.ballot(q.Range, true)
		return err
	})
	return b, err
}

// inTurn runs read as one step of the pacer, and then rests. Scheduled scrubs read one at a time, at a lower rank than a verify.
func (s *Scrubber) inTurn(ctx context.Context, hurry bool, bytes int64, read func() error) error {
	rank := pacer.Drain
	if !hurry {
		select {
		case s.slots.reading <- struct{}{}:
			defer func() { <-s.slots.reading }()
		case <-ctx.Done():
			return fmt.Errorf("wait for other scrubs: %w", ctx.Err())
		}
		rank = pacer.Scrub
	}
	s.gate.SetRank(rank)
	defer s.gate.Rest(ctx)
	return s.gate.Do(ctx, bytes, read)
}

// advance moves this copy's position past a window. before is the count of repairs from before the window. The position
// is stored only after the repairs and sums below it are durable.
func (s *Scrubber) advance(q *request, before uint64) error {
	if q.Partial {
		return nil
	}
	ends := q.Range.Len() == 0 && q.Range.Lo >= s.img.Size()
	s.mu.Lock()
	s.heard = time.Now()
	st := &s.state
	follows, stores := q.Skipped <= st.Next, ends || time.Since(s.savedAt) >= saveEvery
	if follows && !ends {
		if st.Next == 0 {
			st.Before = before
		}
		st.Next = max(st.Next, q.Range.Hi)
	}
	s.mu.Unlock()
	if !stores {
		return nil
	}
	if err := s.v.Sync(); err != nil {
		return fmt.Errorf("make the repairs durable: %w", err)
	}
	lacks := ends && s.lacksSums()
	s.update(func(st *State) {
		if !ends || !follows {
			return
		}
		if st.Next == 0 { // the image has no data
			st.Before = before
		}
		st.Checked, st.Next, st.Unchecked, st.Tried, st.PastNext = s.v.Wall().UTC(), 0, lacks, lacks, max(st.PastNext, 1)
		st.Wear, st.Doubted = st.Wear.Scrubbed(st.Before)
		s.resumed = 0
		st.Dispute.end(repair.Set{{Lo: q.Range.Hi, Hi: record.MaxSize}}) // the volume has shrunk
		if q.Hurry && st.Wear.Blocks == st.Before {
			st.Wear.Strikes = nil // the operator has checked the disk
		}
	})
	s.save()
	return nil
}

// paused runs f while the applier is paused.
func (s *Scrubber) paused(f func() error) error {
	s.v.Pause()
	defer s.v.Resume()
	if !s.v.Position().Whole {
		return errNotWhole
	}
	return f()
}

// end removes extents from the dispute.
func (d *Dispute) end(decided repair.Set) {
	d.Undecided, d.Outvoted = d.Undecided.Without(decided...), d.Outvoted.Without(decided...)
}

// settle carries out this copy's part of a vote.
func (s *Scrubber) settle(ctx context.Context, q *request) (*reply, error) {
	r := &reply{}
	for _, t := range q.Take {
		for _, x := range t.Blocks {
			for _, piece := range pieces(x) {
				if err := s.take(ctx, t.From, piece); err != nil {
					s.log.Warn("outvoted blocks were not repaired", "from", t.From.String(), "extent", piece.String(), "err", err)
					r.Damaged = r.Damaged.With(piece)
				} else {
					r.Repaired = r.Repaired.With(piece)
				}
			}
		}
	}
	for _, x := range q.Adopt {
		for _, piece := range pieces(x) {
			if err := s.paused(func() error { return s.adopt(q, piece) }); err != nil {
				return nil, err
			}
		}
	}
	next := q.Dispute
	if len(r.Damaged) > 0 { // the copies still differ
		next.Undecided, next.Rival = next.Undecided.With(r.Damaged...), q.Take[0].From
	}
	s.dispute(q.Decided, next)
	return r, nil
}

// adopt gives sums to those blocks of x that are unchanged since the ballot.
func (s *Scrubber) adopt(q *request, x record.Extent) error {
	p := make([]byte, x.Len())
	conditions, err := s.inspect(p, x.Lo, false)
	if err != nil {
		return err
	}
	var same repair.Set
	for i, c := range conditions {
		b := blockOf(x, i)
		if c == repair.Unchecked && xxh3.Hash(part(p, x, b)) == hashAt(q.Hashes, int((b.Lo-q.Range.Lo)/repair.Block)) {
			same.Append(b)
		}
	}
	for _, b := range same {
		if err := s.img.Vouch(part(p, x, b), b.Lo); err != nil {
			return err
		}
	}
	s.v.Changed(same.Blocks()*hashBytes, false)
	return nil
}

// dispute removes the decided blocks from the stored dispute, and adds the undecided ones. It returns once a change is durable.
func (s *Scrubber) dispute(decided repair.Set, next Dispute) {
	st, found := s.now(), next.extents()
	known := st.Dispute.extents()
	if len(found) == 0 && !slices.ContainsFunc(decided, known.Overlaps) {
		return
	}
	next.Number, next.Time = s.v.Position().Applied, s.v.Wall().UTC()
	s.update(func(st *State) {
		old := &st.Dispute
		old.end(decided)
		if len(found) > 0 {
			next.Undecided, next.Outvoted = next.Undecided.With(old.Undecided...), next.Outvoted.With(old.Outvoted...)
			*old = next
			s.chores.differs.add(found.Without(known...))
		}
	})
	s.save()
}
