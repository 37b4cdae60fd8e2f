package journal

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Recovery of a log, in this order:
//
//  1. the state: begin position and segments
//  2. the last key of the last segment that has one: the log's end
//  3. of the payloads that were not synced when the journal was last written, the first that
//     is incomplete ends the log before it; any other incomplete one is damage
//  4. the last record must be intact; otherwise the end is unknown: *CorruptError
//  5. the first record must be there and follow the begin position
//  6. the last tailRecords must be intact and chained; damage is listed
//  7. records outside of begin..end and of the quarantines are garbage: trimmed and
//     not freed, or brought back by a power cut. The janitor gets those below the
//     end; those above are deleted at once, because new records will reuse their keys
//
// For a log with packed files, their entries replace steps 2 to 6.
func (l *Log) open() error {
	l.state = newState()
	l.large.files = l.j.payloads.of(l.v)
	err := l.readState()
	if errors.Is(err, record.ErrVersion) {
		return fmt.Errorf("open journal of volume %s: %w", l.v, err) // a newer version is not damage, so nothing is swept or salvaged
	}
	switch {
	case err != nil:
	case l.state.packed:
		err = l.openPacks()
	default:
		err = l.findEnd()
		if err == nil {
			err = l.checkEnds()
		}
	}
	if err2 := l.sweep(err); err2 != nil {
		if err != nil { // hide the *CorruptError, because Reset and Salvage would not know which keys they may overwrite
			return fmt.Errorf("open journal of volume %s: %w; %v", l.v, err2, err)
		}
		return fmt.Errorf("open journal of volume %s: %w", l.v, err2)
	}
	return err
}

func (l *Log) readState() error {
	b, closer, err := dbOf(l.j).Get(volumeKey(keyState, l.v))
	switch {
	case errors.Is(err, pebble.ErrNotFound):
		if l.j.readOnly {
			return fmt.Errorf("%w: %s", ErrNoVolume, l.v)
		}
		return nil
	case err != nil:
		return readError(l.v, 0, err)
	}
	defer closer.Close()
	l.exists = true
	if err := l.state.decode(b); errors.Is(err, record.ErrVersion) {
		return err
	} else if err != nil {
		return &CorruptError{l.v, 0, err}
	}
	l.known = true
	return nil
}

// findEnd sets the log's last position from the last key in its last segment. If that segment is empty, the log ends
// exactly where the segment begins.
func (l *Log) findEnd() error {
	l.deleted = l.state.begin.Seq
	l.deletedOffset = l.state.beginOffset
	l.last, l.offset = l.state.begin, l.state.beginOffset
	g := l.state.segments[len(l.state.segments)-1]
	_, seq, err := l.j.lastKey(segmentKey(l.v, g.ID))
	if err != nil {
		err = readError(l.v, 0, err)
	}
	var hidden *CorruptError
	if errors.As(err, &hidden) {
		seq, err = l.probeEnd(g)
	}
	if err != nil {
		return err
	}
	if seq, err = l.beforeTorn(g.ID, seq); err != nil {
		return err
	}
	seq = max(seq, g.First-1)
	if seq <= l.state.begin.Seq {
		return nil
	}
	if hidden != nil {
		l.hidden = true
		return &CorruptError{l.v, seq, hidden.Err}
	}
	r, offset, err := l.get(seq)
	if errors.Is(err, errPayload) { // only the payload is damaged, so the end is known; checkEnds lists the damage
		p, err := l.place(seq)
		l.last, l.offset = p.Pos(), p.offset
		return err
	}
	if err != nil {
		return err
	}
	l.last = r.Pos()
	l.offset = offset
	return nil
}

// lastKey returns the segment and number of the last record key with a prefix, or zeroes.
func (j *Journal) lastKey(prefix []byte) (segment uint32, seq record.Seq, err error) {
	it, err := dbOf(j).NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: after(prefix)})
	if err != nil {
		return 0, 0, err
	}
	if it.Last() {
		segment, seq, _ = parseRecordKey(it.Key())
	}
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return 0, 0, err
	}
	return segment, seq, nil
}

// probeEnd finds the last record number of segment g by binary search, when lastKey fails because the last keys are in
// a damaged block. The search works because a log has no holes unless records were lost, and because a record that
// damage hides does not yield ErrMissing.
func (l *Log) probeEnd(g segment) (record.Seq, error) {
	there := func(seq record.Seq) (bool, error) {
		_, _, err := l.j.getRecord(l.v, g.ID, seq)
		if _, ok := errors.AsType[*CorruptError](err); err != nil && !ok {
			return false, err
		}
		return !errors.Is(err, ErrMissing), nil
	}
	below := max(g.First, l.state.begin.Seq+1) - 1
	step := record.Seq(1)
	for up := true; step > 0; {
		ok, err := there(below + step)
		if err != nil {
			return 0, err
		}
		if ok {
			below += step
		}
		up = up && ok
		if up {
			step *= 2
		} else {
			step /= 2
		}
	}
	return below, nil
}

// checkEnds verifies the first record and the tail. Damage there is not fatal: the log's end is known, and
// the records can be replaced.
func (l *Log) checkEnds() error {
	if l.last.Seq == l.state.begin.Seq {
		return nil
	}
	prev := l.last
	seq := l.last.Seq
	bytes := 0
	for n := 0; n < tailRecords && bytes < tailBytes && seq > l.state.begin.Seq; n++ {
		next, err := l.checkOne(seq, &prev)
		if err != nil {
			return err
		}
		bytes += next
		seq--
	}
	if seq > l.state.begin.Seq {
		prev = record.Pos{}
		if _, err := l.checkOne(l.state.begin.Seq+1, &prev); err != nil {
			return err
		}
	}
	if prev.Seq == l.state.begin.Seq && prev != l.state.begin && prev.Sum != 0 {
		l.note(&CorruptError{l.v, l.state.begin.Seq + 1, fmt.Errorf("%w: the predecessor's checksum in the first record is %016x, the log begins after %s", record.ErrCorrupt, prev.Sum, l.state.begin)})
	}
	for _, d := range l.damage {
		l.j.o.Logger.Error("journal record is damaged; it must be fetched from another server", "volume", l.v, "seq", d.Seq, "err", d.Err)
	}
	return nil
}

// checkOne verifies record seq during a backward walk through the log. The record's position must be *want, unless
// *want is zero. checkOne then sets *want to the position of the previous record, or to zero if this record is damaged.
// It adds any damage to l.damage.
func (l *Log) checkOne(seq record.Seq, want *record.Pos) (bytes int, err error) {
	r, _, err := l.get(seq)
	if c, ok := errors.AsType[*CorruptError](err); ok {
		l.note(c)
		*want = record.Pos{}
		return record.HeaderSize, nil
	}
	if err != nil {
		return 0, err
	}
	if want.Seq != 0 && r.Pos() != *want {
		l.note(&CorruptError{l.v, seq, fmt.Errorf("%w: sum is %016x, record %d has prev %016x", record.ErrCorrupt, r.Sum, seq+1, want.Sum)})
	}
	*want = record.Pos{Seq: seq - 1, Sum: r.Prev}
	return len(r.Raw), nil
}

func (l *Log) note(c *CorruptError) {
	if len(l.damage) < reportMax {
		l.damage = append(l.damage, c)
	}
}

// sweep disposes of the record keys that belong neither to the log nor to a quarantine. It deletes those above the
// log's end, and hands the others to the janitor. If the log could not be opened (openErr), it only computes the spans
// that a Reset must delete.
func (l *Log) sweep(openErr error) error {
	if l.j.readOnly {
		return nil
	}
	owned, highest, err := l.quarantinedRanges()
	if openErr == nil && pebble.IsCorruptionError(err) {
		// The quarantines are unreadable, so any record might belong to one. Delete only the keys above the log's end,
		// which lies above every segment that was cut.
		l.j.o.Logger.Error("quarantines (records that were set aside) cannot be read, or an old value beside them; their records stay on the disk, and so do the records that were trimmed before this start", "volume", l.v, "err", err)
		return l.clear(span{l.end(), after(volumeKey(keyRecord, l.v))})
	}
	if err != nil {
		return err
	}
	l.state.highest = max(l.state.highest, highest)
	if openErr != nil {
		// Find the highest segment id in use. A damaged block may hide that segment's keys, which is harmless if the
		// log's state is intact, because the state records the id.
		top, _, err := l.j.lastKey(volumeKey(keyRecord, l.v))
		if err != nil && (!l.known || !pebble.IsCorruptionError(err)) {
			return err
		}
		l.state.highest = max(l.state.highest, top)
		// The spans stop before the new segment that a Reset will start, because that segment's records must stay.
		l.unowned = l.complement(owned, recordKey(l.v, l.state.highest+1, 0))
		return nil
	}
	if l.last.Seq > l.state.begin.Seq {
		owned = append(owned, l.state.ranges(l.state.begin.Seq+1, l.last.Seq)...)
	}
	end := l.end()
	for _, s := range l.complement(owned, end) {
		if !l.j.vacant(s) {
			l.j.janitor.add(l, s)
		}
	}
	l.leaveFiles()
	return l.clear(span{end, after(volumeKey(keyRecord, l.v))})
}

// end returns the key after the log's last record.
func (l *Log) end() []byte {
	return recordKey(l.v, l.state.segments[len(l.state.segments)-1].ID, l.last.Seq+1)
}

// vacant reports whether s has no keys. An unreadable span does not count as vacant, because damaged garbage must be
// freed too.
func (j *Journal) vacant(s span) bool {
	it, err := dbOf(j).NewIter(&pebble.IterOptions{LowerBound: s.lo, UpperBound: s.hi})
	if err != nil {
		return false
	}
	found := it.First()
	return errors.Join(it.Error(), it.Close()) == nil && !found
}

// clear deletes a span of keys that new records will occupy. The deletion must reach pebble before those records. It
// cannot be left to the janitor, which would delete the new records too.
func (l *Log) clear(s span) error {
	if l.j.vacant(s) {
		return nil
	}
	b := dbOf(l.j).NewBatch()
	if err := b.DeleteRange(s.lo, s.hi, nil); err != nil {
		return err
	}
	_, err := commitBatch(l.j, b, false)
	return err
}

// complement returns the spans of the volume's record keys below end and outside of the ranges.
func (l *Log) complement(ranges []keyRange, end []byte) []span {
	slices.SortFunc(ranges, func(a, b keyRange) int {
		return slices.Compare(recordKey(l.v, a.Segment, a.First), recordKey(l.v, b.Segment, b.First))
	})
	lo := volumeKey(keyRecord, l.v)
	var out []span
	for _, s := range spans(l.v, ranges) {
		if slices.Compare(lo, s.lo) < 0 {
			out = append(out, span{lo, s.lo})
		}
		lo = s.hi
	}
	if slices.Compare(lo, end) < 0 {
		out = append(out, span{lo, end})
	}
	return out
}
