package journal

import "github.com/blockrepl/blockrepl/journal/record"

// headersAhead bounds the headers read through one iterator, which pins trimmed data on disk.
const headersAhead = 4096

// Header returns a record's header, even if its payload is damaged. Errors are as for Get.
func (l *Log) Header(seq record.Seq) (record.Header, error) {
	if err := l.within(seq); err != nil {
		return record.Header{}, err
	}
	at, err := l.place(seq)
	if err != nil {
		return record.Header{}, l.orTrimmed(seq, err)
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
			ahead = ahead[:0]
			err := l.eachValue(r, func(seq record.Seq, value []byte) (bool, error) {
				at, err := locationOf(l.v, seq, value)
				ahead = append(ahead, at.Header)
				return len(ahead) < headersAhead, err
			})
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
