package journal

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Get returns one verified record, which the caller owns. It returns ErrTrimmed below First, ErrNotYet above
// Last, and a *CorruptError if the record is damaged or missing.
func (l *Log) Get(seq record.Seq) (*record.Record, error) {
	segment, err := l.segmentWithin(seq)
	if err != nil {
		return nil, err
	}
	r, _, err := l.get(seq)
	if err != nil {
		return nil, l.orCut(segment, seq, l.orTrimmed(seq, err))
	}
	return r, nil
}

// Position returns the position of a kept record or the last trimmed one. It uses the record's header or its
// successor's, so a damaged payload does not matter. It returns ErrTrimmed below First-1, ErrNotYet above
// Last, and a *CorruptError if neither header is readable.
func (l *Log) Position(seq record.Seq) (record.Pos, error) {
	segment, err := l.segmentWithin(seq)
	if begin := l.Begin(); errors.Is(err, ErrTrimmed) && seq == begin.Seq {
		return begin, nil
	}
	if err != nil {
		return record.Pos{}, err
	}
	pos, _, err := l.positionOrNext(seq)
	if err != nil {
		return record.Pos{}, l.orCut(segment, seq, l.orTrimmed(seq, err))
	}
	return pos, nil
}

// Read calls fn for the records from..to in order, after verifying each one and its link to the previous. It
// stops after maxBytes (but at least one record) or an error from fn, and returns the number to continue
// with. fn owns the records. to may exceed the log's end. Read returns ErrTrimmed or ErrNotYet if from is outside the
// log, or if a concurrent trim or cut removes records.
func (l *Log) Read(from, to record.Seq, maxBytes int, fn func(*record.Record) error) (next record.Seq, err error) {
	if err := l.within(from); err != nil {
		return from, err
	}
	l.mu.RLock()
	last := l.last
	begin := l.state.begin
	ranges := l.state.ranges(from, min(to, last.Seq))
	l.mu.RUnlock()
	c := cursor{l: l, next: from, left: min(maxBytes, readBytesMax), fn: fn}
	if from == begin.Seq+1 {
		c.prev = &begin
	}
	for _, r := range ranges {
		if err := c.run(r); err != nil {
			return c.next, l.orCut(r.Segment, c.next, l.orTrimmed(c.next, err))
		}
		if c.left <= 0 {
			break
		}
	}
	return c.next, nil
}

// within returns an error unless seq is in First..Last.
func (l *Log) within(seq record.Seq) error {
	_, err := l.segmentWithin(seq)
	return err
}

// segmentWithin is like within, and also returns the record's segment. It looks at both under one lock, because orCut
// would not notice a cut between the two.
func (l *Log) segmentWithin(seq record.Seq) (uint32, error) {
	if err := l.j.usable(); err != nil {
		return 0, err
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	switch {
	case seq <= l.state.begin.Seq:
		return 0, fmt.Errorf("read record %d of volume %s, the first kept is %d: %w", seq, l.v, l.state.begin.Seq+1, ErrTrimmed)
	case l.bad != nil:
		return 0, l.bad
	case seq > l.last.Seq:
		return 0, fmt.Errorf("read record %d of volume %s, the last is %d: %w", seq, l.v, l.last.Seq, ErrNotYet)
	}
	return l.state.segmentOf(seq), nil
}

// gone reports whether a read error could result from a concurrent deletion of the record, or from reuse of its payload
// file.
func gone(err error) bool { return errors.Is(err, ErrMissing) || errors.Is(err, errPayload) }

// orTrimmed replaces the error for a missing record with ErrTrimmed or ErrNotYet if the log no longer includes seq.
func (l *Log) orTrimmed(seq record.Seq, err error) error {
	if gone(err) {
		l.awaitCut()
		if e := l.within(seq); e != nil {
			return e
		}
	}
	return err
}

// orCut replaces the error for a missing record with ErrNotYet if a concurrent cut removed seq from the segment.
func (l *Log) orCut(segment uint32, seq record.Seq, err error) error {
	if gone(err) && l.segmentOf(seq) != segment {
		return fmt.Errorf("read record %d of volume %s, it was cut meanwhile: %w", seq, l.v, ErrNotYet)
	}
	return err
}

// get reads and verifies record seq, and also returns the log's offset after that record.
func (l *Log) get(seq record.Seq) (*record.Record, uint64, error) {
	return l.getIn(l.segmentOf(seq), seq)
}

// getIn reads and verifies record seq of the given segment, from a packed file or from pebble.
func (l *Log) getIn(segment uint32, seq record.Seq) (*record.Record, uint64, error) {
	f := l.packOf(segment, seq)
	if f == nil {
		return l.j.getRecord(l.v, segment, seq)
	}
	recs, offset, err := l.readPacked(nil, f, seq, seq, 0)
	if err != nil {
		return nil, 0, err
	}
	return recs[0], offset, nil
}

func (l *Log) segmentOf(seq record.Seq) uint32 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.state.segmentOf(seq)
}

func (j *Journal) getRecord(v record.VolumeID, segment uint32, seq record.Seq) (r *record.Record, offset uint64, err error) {
	from := payloadReader{p: &j.payloads}
	defer from.close()
	err = j.withValue(v, segment, seq, func(value []byte) error {
		r, offset, err = decodeValue(v, seq, value, &from)
		return err
	})
	return r, offset, err
}

// withValue calls fn with the stored value of a record, which is valid during the call only.
func (j *Journal) withValue(v record.VolumeID, segment uint32, seq record.Seq, fn func(value []byte) error) error {
	if err := j.users.enter(); err != nil {
		return err
	}
	defer j.users.leave()
	value, closer, err := dbOf(j).Get(recordKey(v, segment, seq))
	if errors.Is(err, pebble.ErrNotFound) {
		return &CorruptError{v, seq, ErrMissing}
	}
	if err != nil {
		return readError(v, seq, err)
	}
	return errors.Join(fn(value), closer.Close())
}

// eachValue calls fn with the stored value of each record in r, in order, until fn returns false. The value is valid
// only during the call. fn must not wait, because the open iterator keeps trimmed data on disk and blocks Close.
func (l *Log) eachValue(r keyRange, fn func(seq record.Seq, value []byte) (more bool, err error)) (err error) {
	if err := l.j.users.enter(); err != nil {
		return err
	}
	defer l.j.users.leave()
	next := r.First
	lo, hi := r.bounds(l.v)
	it, err := dbOf(l.j).NewIter(&pebble.IterOptions{LowerBound: lo, UpperBound: hi})
	if err != nil {
		return readError(l.v, next, err)
	}
	defer func() {
		if e := it.Close(); err == nil && e != nil {
			err = readError(l.v, next, e)
		}
	}()
	for ok := it.First(); ok; ok = it.Next() {
		if _, seq, good := parseRecordKey(it.Key()); !good || seq != next {
			return &CorruptError{l.v, next, ErrMissing}
		}
		value, err := it.ValueAndErr()
		if err != nil {
			return readError(l.v, next, err)
		}
		if more, err := fn(next, value); err != nil || !more {
			return err
		}
		next++
	}
	if err := it.Error(); err != nil {
		return readError(l.v, next, err)
	}
	if next <= r.Last {
		return &CorruptError{l.v, next, ErrMissing}
	}
	return nil
}

// readError wraps an error from reading record seq. Damage to a table becomes a *CorruptError, which affects one
// record; any other error, as from a failing disk, does not.
func readError(v record.VolumeID, seq record.Seq, err error) error {
	if pebble.IsCorruptionError(err) && !errors.Is(err, ErrClosed) {
		return &CorruptError{v, seq, err}
	}
	return fmt.Errorf("read record %d of volume %s: %w", seq, v, err)
}

// decodeValue copies and verifies the value of a record's key, and reads its payload from a payload file if
// necessary.
func decodeValue(v record.VolumeID, seq record.Seq, value []byte, from *payloadReader) (*record.Record, uint64, error) {
	if len(value) < offsetLen+record.HeaderSize || len(value) > offsetLen+largestRecord {
		return nil, 0, &CorruptError{v, seq, fmt.Errorf("%w: value of %d bytes", record.ErrCorrupt, len(value))}
	}
	r, err := decodeRecord(value, from)
	if errors.Is(err, ErrClosed) {
		return nil, 0, readError(v, seq, ErrClosed)
	}
	if err != nil {
		return nil, 0, &CorruptError{v, seq, err}
	}
	if r.Volume != v || r.Seq != seq {
		return nil, 0, &CorruptError{v, seq, fmt.Errorf("%w: it is record %d of volume %s", record.ErrCorrupt, r.Seq, r.Volume)}
	}
	offset := binary.LittleEndian.Uint64(value)
	if offset < uint64(len(r.Raw)) {
		return nil, 0, &CorruptError{v, seq, fmt.Errorf("%w: offset %d", record.ErrCorrupt, offset)}
	}
	return r, offset, nil
}

func decodeRecord(value []byte, from *payloadReader) (*record.Record, error) {
	at, h, large := spotOf(value)
	if !large {
		raw := record.AllocRaw(len(value) - offsetLen)
		copy(raw, value[offsetLen:])
		return record.Decode(raw)
	}
	raw, err := from.read(at, value[offsetLen:][:record.HeaderSize], h.Stored)
	if err != nil {
		return nil, err
	}
	r, err := record.Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%w: in %s: %w", errPayload, from.p.path(at.file), err)
	}
	return r, nil
}

// location is a record's header and its place among the log's bytes.
type location struct {
	record.Header
	offset uint64 // the total of record bytes written to the log, through this record
	size   uint64
}

// place returns a record's header, size and offset in the log. It works even if the payload is damaged.
func (l *Log) place(seq record.Seq) (at location, err error) {
	segment := l.segmentOf(seq)
	if f := l.packOf(segment, seq); f != nil {
		return l.placePacked(f, seq)
	}
	err = l.j.withValue(l.v, segment, seq, func(value []byte) error {
		at, err = locationOf(l.v, seq, value)
		return err
	})
	return at, err
}

// locationOf decodes a record's header, size and log offset from its value in pebble.
func locationOf(v record.VolumeID, seq record.Seq, value []byte) (location, error) {
	if len(value) < offsetLen+record.HeaderSize {
		return location{}, &CorruptError{v, seq, fmt.Errorf("%w: value of %d bytes", record.ErrCorrupt, len(value))}
	}
	h, err := record.DecodeHeader(value[offsetLen:])
	if err != nil {
		return location{}, &CorruptError{v, seq, err}
	}
	size := uint64(len(value) - offsetLen)
	if _, _, large := spotOf(value); large {
		size = record.HeaderSize + uint64(h.Stored)
	}
	offset := binary.LittleEndian.Uint64(value)
	if h.Volume != v || h.Seq != seq || offset < size {
		return location{}, &CorruptError{v, seq, fmt.Errorf("%w: the entry describes record %d of volume %s at offset %d", record.ErrCorrupt, h.Seq, h.Volume, offset)}
	}
	return location{h, offset, size}, nil
}

// positionOrNext returns the position of record seq and the log's offset after it, for seq from Begin to Last. If the
// record's header is unreadable, it derives both from the next record's header.
func (l *Log) positionOrNext(seq record.Seq) (record.Pos, uint64, error) {
	l.mu.RLock()
	pos := l.last
	offset := l.offset
	if seq == l.state.begin.Seq {
		pos = l.state.begin
		offset = l.state.beginOffset
	}
	l.mu.RUnlock()
	if seq == pos.Seq {
		return pos, offset, nil
	}
	if f := l.packOf(l.segmentOf(seq), seq); f != nil {
		return l.positionPacked(f, seq)
	}
	at, err := l.place(seq)
	if err == nil {
		return at.Pos(), at.offset, nil
	}
	next, err2 := l.place(seq + 1)
	if err2 != nil {
		return record.Pos{}, 0, errors.Join(err, err2)
	}
	return record.Pos{Seq: seq, Sum: next.Prev}, next.offset - next.size, nil
}

// cursor is the state of a sequential read of a log. It reads records ahead, and passes them to the callback fn in
// order.
type cursor struct {
	l    *Log
	next record.Seq
	prev *record.Pos // the position of record next-1, or nil if it is not known
	left int         // how many more bytes may be passed to fn
	fn   func(*record.Record) error

	ahead      []*record.Record // read but not yet passed on
	aheadBytes int              // the read-ahead limit that collect used last
}

// run reads one range with an iterator and passes its records to fn. After damage it falls back to a Get per record,
// because a damaged block hides its neighbours from an iterator even after they were replaced.
func (c *cursor) run(r keyRange) error {
	err := c.iterate(r)
	if _, ok := errors.AsType[*CorruptError](err); !ok {
		return err
	}
	// Stop at r.Last, even if the iterator failed beyond it, because that damage belongs to another range.
	for c.next <= r.Last && c.left > 0 {
		rec, _, err := c.l.getIn(r.Segment, c.next)
		if err == nil {
			err = c.give(rec)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *cursor) iterate(r keyRange) error {
	for c.left > 0 && c.next <= r.Last {
		err := c.collect(keyRange{r.Segment, c.next, r.Last})
		for i, rec := range c.ahead {
			c.ahead[i] = nil
			if e := c.give(rec); e != nil {
				for _, rest := range c.ahead[i+1:] {
					rest.Free() // never passed to fn
				}
				return e
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// collect reads some records into c.ahead, so that no iterator is open while c.fn runs.
func (c *cursor) collect(r keyRange) (err error) {
	from := payloadReader{p: &c.l.j.payloads}
	defer from.close()
	c.ahead = c.ahead[:0]
	c.aheadBytes = min(max(2*c.aheadBytes, aheadMin), aheadMax)
	left := min(c.left, c.aheadBytes)
	if f := c.l.packOf(r.Segment, r.First); f != nil {
		c.ahead, _, err = c.l.readPacked(c.ahead, f, r.First, r.Last, left)
		return err
	}
	return c.l.eachValue(c.l.beforePacked(r), func(seq record.Seq, value []byte) (bool, error) {
		rec, _, err := decodeValue(c.l.v, seq, value, &from)
		if err != nil {
			return false, err
		}
		c.ahead = append(c.ahead, rec)
		left -= len(rec.Raw)
		return left > 0, nil
	})
}

// give checks that rec names the previous record's checksum, passes rec to c.fn, and advances the cursor.
func (c *cursor) give(rec *record.Record) error {
	if c.prev != nil && rec.Prev != c.prev.Sum {
		return &CorruptError{c.l.v, rec.Seq, fmt.Errorf("%w: prev is %016x, record %d has sum %016x", record.ErrCorrupt, rec.Prev, c.prev.Seq, c.prev.Sum)}
	}
	// Note the position and size first, because fn may free the record.
	pos := rec.Pos()
	n := len(rec.Raw)
	if err := c.fn(rec); err != nil {
		return err
	}
	c.prev = &pos
	c.next = pos.Seq + 1
	c.left -= n
	return nil
}
