package journal

import "github.com/blockrepl/blockrepl/journal/record"

// headersAhead bounds the headers that are read through one pebble iterator, because an open iterator keeps trimmed
// data on disk.
const headersAhead = 4096

// Header returns a record's header, even if its payload is damaged. Errors are as for Get.
func (l *Log) Header(seq record.Seq) (record.Header, error) {
	segment, err := l.segmentWithin(seq)
	if err != nil {
		return record.Header{}, err
	}
	at, err := l.place(seq)
	if err != nil {
		return record.Header{}, l.orCut(segment, seq, l.orTrimmed(seq, err))
	}
	return at.Header, nil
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
			ahead, err = l.firstHeaders(ahead[:0], r)
			if err != nil {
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

// firstHeaders appends the headers of one or more records at the start of r to list.
func (l *Log) firstHeaders(list []record.Header, r keyRange) ([]record.Header, error) {
	if f := l.packOf(r.Segment, r.First); f != nil {
		at, err := l.placePacked(f, r.First)
		return append(list, at.Header), err
	}
	err := l.eachValue(l.beforePacked(r), func(seq record.Seq, value []byte) (bool, error) {
		at, err := locationOf(l.v, seq, value)
		list = append(list, at.Header)
		return len(list) < headersAhead, err
	})
	return list, err
}
