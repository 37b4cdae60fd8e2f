package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/blockrepl/blockrepl/journal/record"
)

// quarantineCopy is a Copier's progress with one quarantine.
type quarantineCopy struct {
	source  *quarantineInfo
	rest    []keyRange // the source's records that are still to be copied
	segment uint32     // the copy's segment for rest[0]; each further range has the next one
	copied  int64      // in bytes
}

func (q *quarantineCopy) isOf(source *quarantineInfo) bool {
	return q.source.Quarantine == source.Quarantine && slices.Equal(q.source.Ranges, source.Ranges)
}

// alignQuarantines gives the copy the source's list of quarantines. The new ones have no records yet.
func (c *Copier) alignQuarantines() error {
	var sources []*quarantineInfo
	if err := c.from.eachQuarantine(c.from.j.scan, func(q *quarantineInfo) { sources = append(sources, q) }); err != nil {
		return fmt.Errorf("list quarantines: %w", err)
	}
	for i, q := range slices.Backward(c.quarantines) {
		if slices.ContainsFunc(sources, q.isOf) {
			continue
		}
		if err := c.to.DropQuarantine(q.source.Name); err != nil {
			return err
		}
		c.quarantines = slices.Delete(c.quarantines, i, i+1)
	}
	for _, source := range sources {
		if slices.ContainsFunc(c.quarantines, func(q *quarantineCopy) bool { return q.isOf(source) }) {
			continue
		}
		segment, err := c.to.addQuarantine(source)
		if err != nil {
			return fmt.Errorf("add quarantine %q: %w", source.Name, err)
		}
		c.quarantines = append(c.quarantines, &quarantineCopy{source: source, rest: slices.Clone(source.Ranges), segment: segment})
	}
	return nil
}

// addQuarantine stores the description of another log's quarantine with a new segment for each range, and returns the
// first of these segments.
func (l *Log) addQuarantine(source *quarantineInfo) (first uint32, err error) {
	if err := l.beginChange(); err != nil {
		return 0, err
	}
	defer l.endChange()
	if len(l.state.segments) >= segmentsMax {
		return 0, fmt.Errorf("more than %d cuts since the last trim", segmentsMax)
	}
	if err := l.j.space.take(need{bytes: metaSize(nil)}); err != nil {
		return 0, err
	}
	s := step{l: l, state: l.state, dirty: true, quarantine: &quarantineInfo{Quarantine: source.Quarantine}}
	first = s.state.highest + 1
	for _, r := range source.Ranges {
		s.state.highest++
		s.quarantine.Ranges = append(s.quarantine.Ranges, keyRange{s.state.highest, r.First, r.Last})
	}
	s.state.cut(l.last.Seq) // the log must end in the highest segment, because recovery deletes all keys above its end
	if err := await(s.commit(&Batch{}, 0)); err != nil {
		return 0, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.state = s.state
	l.exists = true
	return first, nil
}

// copyQuarantined copies the next records of a quarantine. A range ends at its first damaged record, as it does for
// ReadQuarantine. That is no error, because Salvage sets damaged records aside.
func (c *Copier) copyQuarantined(q *quarantineCopy, maxBytes int) (bytes int64, err error) {
	var values [][]byte
	r := q.rest[0]
	for ; r.First <= r.Last && bytes < int64(maxBytes); r.First++ {
		rec, offset, err := c.from.j.getRecord(c.from.v, r.Segment, r.First)
		if lastingDamage(err) {
			r.Last = r.First - 1
			break
		}
		if err != nil {
			return 0, err
		}
		values = append(values, append(binary.LittleEndian.AppendUint64(nil, offset), rec.Raw...))
		bytes += int64(len(rec.Raw))
		rec.Free()
	}
	if len(values) > 0 {
		if err := c.to.putValues(q.segment, q.rest[0].First, values); err != nil {
			return 0, err
		}
	}
	q.copied += bytes
	q.rest[0] = r
	if r.First > r.Last {
		q.rest = q.rest[1:]
		q.segment++
	}
	return bytes, nil
}

// putValues durably stores the values of consecutive records in a quarantine's segment.
func (l *Log) putValues(segment uint32, first record.Seq, values [][]byte) error {
	if err := l.beginChange(); err != nil {
		return err
	}
	defer l.endChange()
	b := dbOf(l.j).NewBatch()
	for i, value := range values {
		if err := b.Set(recordKey(l.v, segment, first+record.Seq(i)), value, nil); err != nil {
			return err
		}
	}
	if err := l.j.space.take(need{bytes: int64(b.Len())}); err != nil {
		return err
	}
	return await(commitBatch(l.j, b, true))
}

// lastingDamage reports whether a record is damaged or missing, and another try would not read it either.
func lastingDamage(err error) bool {
	_, corrupt := errors.AsType[*CorruptError](err)
	return corrupt && !errors.Is(err, syscall.EIO) && !lacksDescriptors(err)
}
