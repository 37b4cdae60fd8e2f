package scrub

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: any read of the image that meets damage. Does: fetches the blocks from all other copies, brings them to
// this copy's record number, and writes those that repair.Choose accepts. Goes to: the reader, which tries again.

// repairWait says how long the caller of a repair can wait.
type repairWait struct {
	wait    time.Duration // how long to wait for copies in sync that do not answer
	applier bool          // the caller is the applier, so the image stands still and cannot be paused
}

var (
	forReader     = repairWait{wait: readerWait}
	forApplier    = repairWait{wait: applierWait, applier: true}
	forBackground = repairWait{}
)

// Mend repairs damaged blocks for a reader, and reports whether all are readable again. It waits a bounded time.
func (s *Scrubber) Mend(damaged repair.Set) bool {
	return len(s.mend(s.ctx, damaged, forReader)) == 0
}

// abandonedRepairs holds the blocks whose repair the applier has given up at one record number. The applier reads them again one
// by one, and must not wait for a repair each time.
type abandonedRepairs struct {
	at     record.Seq
	blocks repair.Set
	silent bool // a copy did not answer, so further repairs at this record number do not wait
}

// MendForApplier is like Mend, for the goroutine that applies records to the image. The applier needs the content as of
// the last record that it has applied.
func (s *Scrubber) MendForApplier(damaged repair.Set) bool {
	at := s.v.Position().Applied
	s.mu.Lock()
	if s.abandonedRepairs.at != at {
		s.abandonedRepairs = abandonedRepairs{at: at}
	}
	known := s.abandonedRepairs.blocks
	how := forApplier
	if s.abandonedRepairs.silent {
		how.wait = 0
	}
	s.mu.Unlock()
	fresh := damaged.Without(known...)
	began := time.Now()
	left := s.mend(s.ctx, fresh, how)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.abandonedRepairs.blocks = known.With(left...)
	s.abandonedRepairs.silent = s.abandonedRepairs.silent || time.Since(began) >= applierWait
	return len(left) == 0 && fresh.Bytes() == damaged.Bytes()
}

// Lost reports whether every block in damaged is known to be intact on no copy in sync. If not, a later repair may
// succeed.
func (s *Scrubber) Lost(damaged repair.Set) bool { return len(damaged.Without(s.now().Lost...)) == 0 }

// MendLater queues damaged blocks for a repair in the background.
func (s *Scrubber) MendLater(damaged repair.Set) {
	if st := s.now(); len(damaged.Without(st.Lost...).Without(st.Waiting...)) > 0 {
		s.update(func(st *State) {
			st.Waiting = st.Waiting.With(damaged.Without(st.Lost...)...)
			s.background.retryAt = time.Time{}
		})
	}
}

// mend repairs the damaged blocks from the other copies, a piece at a time, and returns those that are still damaged.
func (s *Scrubber) mend(ctx context.Context, damaged repair.Set, how repairWait) (left repair.Set) {
	if len(damaged) == 0 {
		return nil
	}
	if !how.applier { // the applier takes no slot, because readers that hold the slots may be waiting for it
		if clock.Take(ctx, s.mends) != nil {
			return damaged
		}
		defer func() { <-s.mends }()
	}
	until := time.Now().Add(how.wait)
	span := damaged.Span()
	for lo := span.Lo; lo < span.Hi; {
		x := damaged.Within(record.Extent{Lo: lo, Hi: lo + pieceBytes}).Span()
		if ctx.Err() == nil && (len(left) == 0 || how.wait == 0 || time.Now().Before(until)) {
			left = left.With(s.mendPiece(ctx, x, how, until)...)
		} else {
			left = left.With(damaged.Within(x)...)
			s.MendLater(damaged.Within(x))
		}
		rest := damaged.Within(record.Extent{Lo: x.Hi, Hi: span.Hi})
		if len(rest) == 0 {
			break
		}
		lo = rest[0].Lo
	}
	return left
}

// mendPiece repairs the damaged blocks of x, and records those that are left.
func (s *Scrubber) mendPiece(ctx context.Context, x record.Extent, how repairWait, until time.Time) repair.Set {
	for relapses, outages := 0, 0; ; {
		left, sure, err := s.attempt(ctx, x, how)
		if errors.Is(err, errRelapse) && relapses < relapsesMax {
			relapses++
			continue
		}
		if errors.Is(err, image.ErrFailed) || errors.Is(err, errRelapse) {
			s.v.Failed(err) // the failed copy still supplies its other blocks to peers, until healing has replaced it
			return left
		} else if err != nil {
			s.log.Debug("blocks were not repaired", "extent", x.String(), "err", err)
		}
		if len(left) > 0 && !sure && !s.Lost(left) && time.Now().Before(until) && s.v.Position().Consistent && clock.Sleep(ctx, retryPause) {
			continue
		}
		if sure && !how.applier && !s.Lost(left) && s.readsAgain(left) {
			if outages < outagesMax {
				outages++
				continue
			}
			sure = false
		}
		s.record(x, left, sure && !how.applier)
		return left
	}
}

// readsAgain waits until the unreadable blocks in left are readable or known to be bad sectors. It reports false only if
// all are bad sectors, and so may count as lost.
func (s *Scrubber) readsAgain(left repair.Set) bool {
	for _, x := range left {
		found, err := s.img.Inspect(make([]byte, x.Len()), x.Lo, true)
		if err != nil || found.Damage == nil {
			return true
		}
		unreadable := repair.Set(found.Damage.Unreadable)
		if bad, err := s.img.Confirm(unreadable); err != nil || bad.Bytes() < unreadable.Bytes() {
			return true
		}
	}
	return false
}

// record stores that the blocks in left are the only damaged ones within x. They count as lost if lost is set or they
// were lost before, and otherwise as waiting for a retry.
func (s *Scrubber) record(x record.Extent, left repair.Set, lost bool) {
	st := s.now()
	nowLost := left.Without(left.Without(st.Lost...)...)
	if lost {
		nowLost = left
	}
	waiting := left.Without(nowLost...)
	if slices.Equal(nowLost, st.Lost.Within(x)) && slices.Equal(waiting, st.Waiting.Within(x)) {
		return
	}
	s.update(func(st *State) {
		s.background.lost.add(nowLost.Without(st.Lost...))
		if len(waiting.Without(st.Waiting...)) > 0 {
			s.background.retryAt = time.Time{}
		}
		st.Lost, st.Waiting = st.Lost.Without(x).With(nowLost...), st.Waiting.Without(x).With(waiting...)
	})
}

// source is one copy's answer to a fetch.
type source struct {
	id record.ServerID
	*fetched
}

// attempt makes one try to repair the damaged blocks of x, and asks each other copy once. left holds the blocks that
// are still damaged. sure is true if every copy in sync has answered, so that those blocks are really lost.
func (s *Scrubber) attempt(ctx context.Context, x record.Extent, how repairWait) (left repair.Set, sure bool, err error) {
	before := s.v.Position()
	x.Hi = min(x.Hi, s.img.Size())
	if x.Len() <= 0 {
		return nil, true, nil
	}
	m := s.beginMending(before, how)
	defer m.end()
	own, err := s.examine(x)
	if err != nil {
		return repair.Set{x}, false, err
	}
	left = damagedIn(x, own.Conditions)
	if len(left) == 0 {
		return nil, true, nil // another reader's repair, or a write, has already replaced the blocks
	}
	m.x = left.Span()
	m.left = left
	m.unreadable = slices.Contains(own.Conditions, repair.Missing)
	if err := m.restore(part(own.Data, x, m.x), part(own.OldContent, x, m.x)); err != nil {
		return m.left, false, err
	}
	if len(m.left) == 0 { // the page cache or the disk still had intact versions of all blocks
		m.left, _, _ = m.readBack(nil)
		if len(m.left) == 0 {
			return nil, true, nil
		}
	}
	q := fetch{query: query{m.x, before.Applied}}
	if how.applier {
		q.Snapshot = s.v.Snapshot()
	}
	others := roster.Without(before.Roster.Copies(), s.self)
	waiting := len(others)
	for a := range relay.AskEach(ctx, others, func(ctx context.Context, id record.ServerID) (*fetched, error) { return fetchRoute.call(ctx, s, id, q) }) {
		waiting--
		if a.Err == nil { // a copy that returns an error is treated like one that does not answer
			m.sources = append(m.sources, source{a.From, a.Answer})
			if err := m.restore(a.Answer.Data, a.Answer.OldContent); err != nil || len(m.left) == 0 {
				return m.readBack(err)
			}
		} else if waiting > 0 {
			continue
		}
		if err := m.write(ctx, waiting == 0); err != nil || len(m.left) == 0 {
			return m.readBack(err)
		}
	}
	return m.left, before.Consistent && !slices.ContainsFunc(others, func(id record.ServerID) bool {
		return before.Roster.HasInSync(id) && !slices.Contains(m.heard, id)
	}), nil
}

// mending is one attempt to repair the damaged blocks of an extent.
type mending struct {
	*Scrubber
	x       record.Extent
	before  Position
	how     repairWait
	sources []source
	left    repair.Set
	heard   []record.ServerID // the copies whose bytes could be brought to this copy's record number
	counted repair.Set        // blocks that concurrent attempts have repaired and counted; guarded by Scrubber.mu

	unreadable bool // the disk has failed a read
}

// beginMending registers a repair attempt, so that concurrent attempts count each repaired block only once. It must
// precede the attempt's first read of the image.
func (s *Scrubber) beginMending(before Position, how repairWait) *mending {
	m := &mending{Scrubber: s, before: before, how: how}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attempts = append(s.attempts, m)
	return m
}

func (m *mending) end() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.attempts = slices.DeleteFunc(m.attempts, func(o *mending) bool { return o == m })
}

var errRelapse = errors.New("the disk does not keep the blocks that are written to repair it: they are wrong again when read back, so the disk may be failing")

// readBack reads the repaired blocks again, and returns errRelapse if the disk has not kept them. If err is not nil, it
// only passes err on.
func (m *mending) readBack(err error) (left repair.Set, sure bool, _ error) {
	if err != nil {
		return m.left, false, err
	}
	own, err := m.examine(m.x)
	if err != nil {
		return nil, false, err
	}
	left = damagedIn(m.x, own.Conditions)
	if len(left) > 0 && m.before.Consistent {
		return left, false, fmt.Errorf("%w: %s", errRelapse, left[0])
	}
	return left, false, nil
}

// write repairs as many blocks as the peers' answers so far allow. Until all peers have answered, which all says, it
// accepts only bytes that match the local checksum.
func (m *mending) write(ctx context.Context, all bool) error {
	if !m.before.Consistent || len(m.sources) == 0 {
		return nil
	}
	if !m.how.applier {
		for _, src := range m.sources {
			if src.Epoch == m.before.Epoch {
				m.catchUp(ctx, src.High)
			}
		}
		m.v.Pause()
		defer m.v.Resume()
	}
	now := m.v.Position()
	if !m.before.continues(now) {
		return errNotConsistent
	}
	versions := make([][]byte, len(m.sources))
	current := make([]bool, len(m.sources))
	m.heard = nil
	for i, src := range m.sources {
		var err error
		if versions[i], err = m.redone(src.fetched, m.x, now); err != nil || !m.how.applier && src.High > now.Applied {
			continue
		}
		current[i] = all && !m.how.applier
		m.heard = append(m.heard, src.id)
	}
	return m.choose(versions, current)
}

// restore writes each damaged block for which one of the versions matches the local checksum. The checksum proves the
// content, so record numbers do not matter.
func (m *mending) restore(versions ...[]byte) error {
	for _, p := range versions {
		var done repair.Set
		var err error
		for i := 0; p != nil && err == nil && i < blocksIn(m.x); i++ {
			ok := false
			b := blockOf(m.x, i)
			if m.left.Overlaps(b) {
				ok, err = m.img.Restore(part(p, m.x, b), b.Lo)
			}
			if ok {
				done.Append(b)
			}
		}
		m.count(done)
		if err != nil {
			return err
		}
	}
	return nil
}

// choose writes the best version of each block that is still damaged. No records may be applied to the image meanwhile.
func (m *mending) choose(versions [][]byte, current []bool) error {
	own, err := m.examine(m.x)
	if err != nil {
		return err
	}
	m.left = damagedIn(m.x, own.Conditions)
	if err := m.restore(versions...); err != nil {
		return err
	}
	chosen := map[bool]repair.Set{} // the key says whether the chosen content is verified, and so gets a checksum
	var altered repair.Set          // the chosen blocks that may differ from what this copy has held
	for i, c := range own.Conditions {
		b := blockOf(m.x, i)
		if !m.left.Overlaps(b) {
			continue
		}
		var offers []repair.Offer
		var from []record.ServerID
		for j, src := range m.sources {
			if current[j] {
				offers, from = append(offers, repair.Offer{Data: part(versions[j], m.x, b), Condition: src.Conditions[i]}), append(from, src.id)
			}
		}
		var ours []byte
		if c == repair.Wrong {
			ours = part(own.Data, m.x, b)
		}
		k, checked := repair.Choose(ours, m.img.HasSum(b.Lo), offers)
		if k < 0 {
			continue
		}
		if !checked {
			m.Copying(from[k])
		}
		if !slices.Equal(ours, offers[k].Data) {
			altered.Append(b)
		}
		copy(part(own.Data, m.x, b), offers[k].Data)
		chosen[checked] = chosen[checked].With(b)
	}
	for checked, set := range chosen {
		for _, b := range set {
			write := func() error { return m.overwrite(part(own.Data, m.x, b), b.Lo, checked) }
			if altered.Overlaps(b) {
				err = m.alter(write)
			} else {
				err = write()
			}
			if err != nil {
				return err
			}
			m.count(repair.Set{b})
		}
	}
	return nil
}

// count records blocks as repaired, except those that a concurrent attempt has already counted. Readers that meet the
// same damage at once each write the block, and that must not look like a disk that damages it again.
func (m *mending) count(done repair.Set) {
	m.left = m.left.Without(done...)
	m.mu.Lock()
	done = done.Without(m.counted...)
	for _, o := range m.attempts {
		if o != m {
			o.counted = o.counted.With(done...)
		}
	}
	m.mu.Unlock()
	m.repaired(done, m.before.Consistent, m.unreadable)
}

// repaired removes the blocks in done from the lost and waiting sets, and counts them against the disk's health. wear
// is false if the damage says nothing about the disk, and is then not counted.
func (s *Scrubber) repaired(done repair.Set, wear, unreadable bool) {
	if len(done) == 0 {
		return
	}
	s.v.Changed(done.Bytes(), false)
	s.update(func(st *State) {
		if wear && s.accepting == 0 {
			st.Wear = st.Wear.After(s.v.Wall().UTC(), done, unreadable || s.foundIntactLocked(done))
			s.background.repaired.add(done)
		}
		st.Lost, st.Waiting = st.Lost.Without(done...), st.Waiting.Without(done...)
	})
}

// redone returns a peer's bytes with the local records through now.Applied replayed on them. The result is the content
// at now.Applied, unless the peer was ahead of that number (r.High).
func (s *Scrubber) redone(r *fetched, x record.Extent, now Position) ([]byte, error) {
	if r.Epoch != now.Epoch {
		return nil, errNotConsistent
	}
	p := slices.Clone(r.Data)
	err := s.eachRecord(r.Low+1, now.Applied, func(rec *record.Record) error { return repair.Redo(p, x.Lo, rec) })
	if err != nil {
		return nil, err
	}
	return p, nil
}

// eachRecord calls f with the records first..last.
func (s *Scrubber) eachRecord(first, last record.Seq, f func(*record.Record) error) error {
	if first <= last && last-first >= lagMax {
		return fmt.Errorf("it is %d records behind", last-first+1)
	}
	for first <= last {
		recs, err := s.v.Records(first, last)
		if err != nil {
			return fmt.Errorf("read records %d..%d: %w", first, last, err)
		}
		for _, rec := range recs {
			if err := f(rec); err != nil {
				return err
			}
		}
		first = recs[len(recs)-1].Seq + 1
	}
	return nil
}

// take overwrites x with the content of the copy that won a vote, even if the local blocks match their checksums.
func (s *Scrubber) take(ctx context.Context, from record.ServerID, x record.Extent) (err error) {
	for try := range stepTries {
		if try > 0 && !clock.Sleep(ctx, stepPause) {
			break
		}
		if err = s.takeOnce(ctx, from, x); err == nil {
			s.repaired(repair.Set{x}, true, false)
			break
		}
	}
	return err
}

func (s *Scrubber) takeOnce(ctx context.Context, from record.ServerID, x record.Extent) error {
	before := s.v.Position()
	r, err := fetchRoute.call(ctx, s, from, fetch{query: query{Range: x}})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(r.Conditions, repair.Condition.Damaged) {
		return errors.New("its blocks are damaged")
	}
	s.catchUp(ctx, r.High)
	return s.paused(func() error {
		now := s.v.Position()
		if !before.continues(now) || now.Applied < r.High {
			return errNotConsistent
		}
		p, err := s.redone(r, x, now)
		if err != nil {
			return err
		}
		if s.altering != nil {
			if err := s.altering(x); err != nil {
				return err
			}
		}
		s.v.Changed(0, true)
		return s.alter(func() error { return s.overwrite(p, x.Lo, true) })
	})
}
