package scrub

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: ask.go, on a peer or here. Does: reads or repairs the local blocks, or gives them sums (checksums). Goes
// to: the sender.

var errNotConsistent = errors.New("that server's copy has failed, or is not yet following a master")

func (s *Scrubber) serveRoutes() {
	s.handlers = map[string]any{}
	fetchRoute.serve(s, s.serveFetch)
	patchesRoute.serve(s, s.servePatches)
	readRoute.serve(s, s.read)
	ballotRoute.serve(s, s.serveBallot)
	settleRoute.serve(s, s.settle)
	rottingRoute.serve(s, s.noteRotting)
}

// Serve registers the routes with which a server answers its peers' scrub and repair requests. called returns the
// Scrubber of the volume that a call is about.
func Serve(r *relay.Relay, called func(context.Context) (*Scrubber, error)) {
	fetchRoute.offer(r, called)
	patchesRoute.offer(r, called)
	readRoute.offer(r, called)
	ballotRoute.offer(r, called)
	settleRoute.offer(r, called)
	rottingRoute.offer(r, called)
}

// handler is the function behind a route.
type handler[Request, Answer any] func(ctx context.Context, from record.ServerID, q *Request) (*Answer, error)

func (rt route[Request, Answer]) serve(s *Scrubber, f handler[Request, Answer]) {
	s.handlers[rt.name] = f
}

func (rt route[Request, Answer]) offer(r *relay.Relay, called func(context.Context) (*Scrubber, error)) {
	rt.relayed().Serve(r, func(ctx context.Context, q Request) (none Answer, err error) {
		s, err := called(ctx)
		if err != nil {
			return none, err
		}
		return rt.runForPeer(ctx, s, q)
	})
}

// runForPeer runs a peer's request in the background, where Stop waits for it, and returns its answer.
func (rt route[Request, Answer]) runForPeer(ctx context.Context, s *Scrubber, q Request) (none Answer, err error) {
	slots := s.steps
	if rt.name == fetchRoute.name { // fetches have their own slots, because scrub steps wait for fetches and could otherwise starve them
		slots = s.fetches
	}
	select {
	case slots <- struct{}{}:
	default:
		return none, errors.New("it is busy")
	}
	type result struct {
		answer Answer
		err    error
	}
	done := make(chan result, 1)
	from := relay.CallOf(ctx).From
	started := s.jobs.Go(func(ctx context.Context) {
		defer func() { <-slots }()
		ctx, cancel := context.WithTimeout(ctx, stepWait)
		defer cancel()
		a, err := rt.run(ctx, s, from, q)
		done <- result{a, err}
	})
	if !started {
		<-slots
		return none, errors.New("it is stopping")
	}
	select {
	case got := <-done:
		return got.answer, got.err
	case <-ctx.Done(): // do not wait for the handler, because the links must be able to stop while a disk hangs
		return none, ctx.Err()
	}
}

// run answers a request of any copy, this one included.
func (rt route[Request, Answer]) run(ctx context.Context, s *Scrubber, from record.ServerID, q Request) (none Answer, err error) {
	if s.img == nil {
		return none, errors.New("it has no image")
	}
	if !q.valid() {
		return none, fmt.Errorf("the %s of %s has a wrong shape", rt.name, q.extent())
	}
	a, err := s.handlers[rt.name].(handler[Request, Answer])(ctx, from, &q)
	if err != nil {
		return none, err
	}
	return *a, nil
}

func (s *Scrubber) noteRotting(_ context.Context, from record.ServerID, _ *query) (*stamp, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rotting[from] = time.Now()
	return &stamp{}, nil
}

// prepare checks that the image is consistent before a step of a scrub, and waits briefly for it to reach the sender's
// record number.
func (s *Scrubber) prepare(ctx context.Context, q *query) error {
	if !s.v.Position().Consistent {
		return errNotConsistent
	}
	s.catchUp(ctx, q.Number)
	return nil
}

// catchUp waits up to reachWait for the image to reach the record number seq. It reports no failure, because callers go
// by the record numbers that the image has afterwards.
func (s *Scrubber) catchUp(ctx context.Context, seq record.Seq) {
	ctx, cancel := context.WithTimeout(ctx, reachWait)
	defer cancel()
	_ = s.v.Reach(ctx, seq)
}

// stampSince returns the range of record numbers that a read of the image may reflect, given the position from before
// the read.
func (s *Scrubber) stampSince(before Position) stamp {
	after := s.v.Position()
	r := stamp{Low: before.Applied, High: max(before.Applied, after.Applying)}
	if before.continues(after) {
		r.Epoch = before.Epoch
	}
	return r
}

// serveFetch returns the bytes of a range and each block's condition to a copy that is repairing itself. Even an image in the
// middle of a resync answers, because the asking copy can verify the bytes with its own checksums.
func (s *Scrubber) serveFetch(ctx context.Context, _ record.ServerID, q *fetch) (*fetched, error) {
	x, data, before := q.Range, make([]byte, q.Range.Len()), s.v.Position()
	conditions, err := s.inspect(data, x.Lo, false)
	if err != nil {
		return nil, err
	}
	r := &fetched{stamp: s.stampSince(before), Data: data, Conditions: conditions}
	found := damagedIn(x, r.Conditions)
	if !r.Epoch.IsZero() {
		s.MendLater(found)
	}
	if q.Snapshot != 0 && r.High > q.Number {
		r.OldContent = make([]byte, x.Len())
		for _, b := range (repair.Set{x}).Without(found...) { // skip the damaged blocks, because reading them would wait for their repair
			// An error does no harm, because the sender verifies the bytes with its checksums.
			_ = s.v.OldContentAt(ctx, q.Snapshot, part(r.OldContent, x, b), b.Lo)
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

// serveBallot answers the request for this copy's ballot: the hash and the condition of each block of a range.
func (s *Scrubber) serveBallot(ctx context.Context, _ record.ServerID, q *query) (*ballot, error) {
	if err := s.prepare(ctx, q); err != nil {
		return nil, err
	}
	return s.ballot(q.Range, false)
}

// ballot reads x, and returns the hash and the condition of each block, for a vote between the copies. fromDisk
// bypasses the page cache.
func (s *Scrubber) ballot(x record.Extent, fromDisk bool) (*ballot, error) {
	buf := record.Alloc(pieceBytes)
	defer record.Free(buf)
	before := s.v.Position()
	r := &ballot{Origin: s.now().Origin}
	for _, piece := range pieces(x) {
		p := buf[:piece.Len()]
		found, err := s.img.Inspect(p, piece.Lo, fromDisk)
		if err != nil {
			return nil, err
		}
		r.Conditions = append(r.Conditions, conditionsIn(piece, &found)...)
		r.Hashes = appendHashes(r.Hashes, p, piece.Lo, found.Stored)
	}
	r.stamp = s.stampSince(before)
	return r, nil
}

var zeroHash = xxh3.Hash(make([]byte, repair.Block))

// appendHashes appends the hash of each block of p, which lies at off. The blocks outside stored are zeroes.
func appendHashes(dst, p []byte, off int64, stored []record.Extent) []byte {
	for block := range slices.Chunk(p, repair.Block) {
		if len(stored) > 0 && stored[0].Hi <= off {
			stored = stored[1:]
		}
		hash := zeroHash
		if len(stored) > 0 && stored[0].Lo <= off || len(block) < repair.Block {
			hash = xxh3.Hash(block)
		}
		dst = binary.LittleEndian.AppendUint64(dst, hash)
		off += repair.Block
	}
	return dst
}

func hashAt(hashes []byte, i int) uint64 { return binary.LittleEndian.Uint64(hashes[i*hashBytes:]) }

// read does this copy's part in one window of a scrub. It reads the range from the disk, repairs damaged blocks, and
// returns a digest for comparison with the other copies.
func (s *Scrubber) read(ctx context.Context, _ record.ServerID, q *reading) (*readout, error) {
	if err := s.prepare(ctx, &q.query); err != nil {
		return nil, err
	}
	x, before := q.Range, s.now().Wear.Blocks
	b, err := s.readPaced(ctx, q)
	if err != nil {
		return nil, err
	}
	if s.isAccepting() { // a repair would undo changes to the image that a running Accept has not reached yet
		return nil, errors.New("that server's image is being written to all copies, by `blockrepl volume scrub --accept`")
	}
	r := &readout{}
	if found := damagedIn(x, b.Conditions); len(found) > 0 {
		r.Damaged = s.mend(ctx, found, forReader)
		r.Repaired = found.Without(r.Damaged...)
		if b, err = s.ballot(x, false); err != nil {
			return nil, err
		}
	}
	st := s.now()
	r.stamp, r.Digest = b.stamp, xxh3.Hash(b.Hashes)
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

// readPaced reads the window from the disk. It pauses after the read rather than before, so that all copies read the
// next window at the same time.
func (s *Scrubber) readPaced(ctx context.Context, q *reading) (b *ballot, err error) {
	err = s.paced(ctx, q.Hurry, q.Range.Len(), func() (err error) {
		b, err = s.ballot(q.Range, true)
		return err
	})
	return b, err
}

// paced runs read as one step of the pacer, which throttles background I/O, and then pauses. Without hurry, a server's
// scrubs read one at a time, and at a lower priority than an operator's scrub.
func (s *Scrubber) paced(ctx context.Context, hurry bool, bytes int64, read func() error) error {
	rank := pacer.Drain
	if !hurry {
		if err := clock.Take(ctx, s.slots.reading); err != nil {
			return fmt.Errorf("wait for other scrubs: %w", err)
		}
		defer func() { <-s.slots.reading }()
		rank = pacer.Scrub
	}
	s.gate.SetRank(rank)
	defer s.gate.Pause(ctx)
	return s.gate.Do(ctx, bytes, read)
}

// advance moves this copy's scrub position past a window. before is the number of repaired blocks from before that
// window. The position is stored only after the repairs and checksums below it are durable.
func (s *Scrubber) advance(q *reading, before uint64) error {
	if q.Partial {
		return nil
	}
	ends := q.Range.Len() == 0 && q.Range.Lo >= s.img.Size()
	s.mu.Lock()
	s.heard = time.Now()
	st := &s.state
	follows := q.Skipped <= st.Next
	stores := ends || time.Since(s.savedAt) >= saveEvery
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
		st.Checked, st.Next, st.Unchecked, st.Tried, st.SnapshotsNext = s.v.Wall().UTC(), 0, lacks, lacks, max(st.SnapshotsNext, 1)
		st.Wear, st.Doubted = st.Wear.Scrubbed(st.Before)
		st.Owed = false
		s.resumed = 0
		// Drop disputes beyond the end of the image, in case the volume has shrunk.
		st.Dispute.end(repair.Set{{Lo: q.Range.Hi, Hi: record.MaxSize}})
		if q.Hurry && st.Wear.Blocks == st.Before {
			st.Wear.Strikes = nil // an operator's scrub without a repair clears the disk's record of damage
		}
	})
	s.save()
	return nil
}

// paused runs f while the applier is paused.
func (s *Scrubber) paused(f func() error) error {
	s.v.Pause()
	defer s.v.Resume()
	if !s.v.Position().Consistent {
		return errNotConsistent
	}
	return f()
}

// end removes the decided extents from the dispute, because the copies no longer differ there.
func (d *Dispute) end(decided repair.Set) {
	d.Undecided, d.Outvoted = d.Undecided.Without(decided...), d.Outvoted.Without(decided...)
}

// settle carries out the result of a vote on this copy. It overwrites outvoted blocks with the winner's, gives
// checksums to confirmed blocks, and stores the differences that remain.
func (s *Scrubber) settle(ctx context.Context, _ record.ServerID, q *settlement) (*outcome, error) {
	if err := s.prepare(ctx, &q.query); err != nil {
		return nil, err
	}
	// Note the change even if this copy was right, because a base (full backup) may hold the outvoted content, and the
	// outvoted copy may fail before it has declared the break.
	if len(q.Altered) > 0 {
		defer s.update(func(*State) { s.oweBreakLocked() })
	}
	if len(q.Altered) > 0 && s.altering != nil {
		_ = s.altering(q.Altered.Span()) // a failure is logged, and each checkpoint tries again
	}
	r := &outcome{}
	for _, t := range q.Take {
		for _, x := range t.Blocks {
			for _, piece := range pieces(x) {
				if err := s.take(ctx, t.From, piece); err != nil {
					s.log.Warn("blocks that differ from the majority of the copies were not repaired; this server's copy of them is still damaged", "from", t.From.String(), "extent", piece.String(), "err", err)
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
		next.Undecided = next.Undecided.With(r.Damaged...)
		next.Rival = q.Take[0].From
	}
	s.dispute(q.Decided, next)
	return r, nil
}

// adopt gives checksums to the blocks of x that lack them, if their content is still what this copy reported in the
// vote.
func (s *Scrubber) adopt(q *settlement, x record.Extent) error {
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

// dispute updates the stored differences between the copies: it removes the decided blocks, and adds those of next. It
// returns once a change is durable.
func (s *Scrubber) dispute(decided repair.Set, next Dispute) {
	st := s.now()
	found := next.extents()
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
			s.background.differs.add(found.Without(known...))
		}
	})
	s.save()
}
