package journal

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// headersAhead bounds the headers read through one iterator, which pins trimmed data on disk.
const headersAhead = 4096

// Header returns a record's header, even if its payload is damaged. Errors are as for Get.
func (l *Log) Header(seq record.Seq) (record.Header, error) {
	if err := l.within(seq); err != nil {
		return record.Header{}, err
	}
	h, _, _, err := l.header(seq)
	if err != nil {
		return record.Header{}, l.orTrimmed(seq, err)
	}
	return h, nil
}

// Headers calls fn for the headers of the records from..to, in order. It reads and verifies no payload, so it
// finds the changed ranges much faster than Read. Errors are as from Read, or fn's.
func (l *Log) Headers(from, to record.Seq, fn func(*record.Header) error) error {
	if err := l.within(from); err != nil {
		return err
	}
	l.mu.RLock()
	ranges := l.state.ranges(from, min(to, l.last.Seq))
	l.mu.RUnlock()
	var ahead []record.Header
	for _, r := range ranges {
		for r.First <= r.Last {
			var err error
			if ahead, err = l.headers(ahead[:0], r); err != nil {
				return l.orCut(r.Segment, r.First, l.orTrimmed(r.First, err))
			}
			for i := range ahead {
				if err := fn(&ahead[i]); err != nil {
					return err
				}
			}
			r.First += record.Seq(len(ahead))
		}
	}
	return nil
}

// headers appends the headers of a non-empty prefix of a range.
func (l *Log) headers(list []record.Header, r keyRange) (_ []record.Header, err error) {
	if err := l.j.readers.enter(); err != nil {
		return nil, err
	}
	defer l.j.readers.leave()
	lo, hi := r.bounds(l.v)
	it, err := l.j.db.NewIter(&pebble.IterOptions{LowerBound: lo, UpperBound: hi})
	if err != nil {
		return nil, readError(l.v, r.First, err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	next := r.First
	for ok := it.First(); ok && len(list) < headersAhead; ok = it.Next() {
		if _, seq, good := parseRecordKey(it.Key()); !good || seq != next {
			return nil, &CorruptError{l.v, next, ErrMissing}
		}
		value, err := it.ValueAndErr()
		if err != nil {
			return nil, readError(l.v, next, err)
		}
		h, _, _, err := headerOf(l.v, next, value)
		if err != nil {
			return nil, err
		}
		list = append(list, h)
		next++
	}
	if err := it.Error(); err != nil {
		return nil, readError(l.v, next, err)
	}
	if len(list) < headersAhead && next <= r.Last {
		return nil, &CorruptError{l.v, next, ErrMissing}
	}
	return list, nil
}
