package journal

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// rebuilt is a log reconstructed from its records after its state was damaged.
type rebuilt struct {
	state  state // omits segments without an intact record
	last   record.Pos
	offset uint64     // the log's offset after the record last
	aside  []keyRange // the records that are not part of the rebuilt log; Salvage quarantines them
	end    record.Seq // the highest known record number in aside
}

// rebuild reconstructs the log from the unquarantined keys. It starts at the last intact record of the
// highest segment and follows the checksum chain down. The result may include trimmed records or undo a cut
// that left its segment empty, so the caller must not trust it.
func (l *Log) rebuild() (b rebuilt, err error) {
	runs, err := l.runs()
	if err != nil {
		return b, err
	}
	b.state.highest = l.state.highest
	for _, r := range slices.Backward(runs) {
		if err := b.take(l, r); err != nil {
			return b, err
		}
	}
	return b, nil
}

// take prepends the intact records of the range r to the rebuilt log. If r does not contain the record that precedes
// the log, take sets all of r aside.
func (b *rebuilt) take(l *Log, r keyRange) error {
	first, err := l.findIntact(r, false)
	if err != nil || first == nil {
		b.leave(r)
		return err
	}
	end := b.state.begin
	if len(b.state.segments) == 0 {
		last, err := l.findIntact(r, true)
		if err != nil {
			return err
		}
		end = last.Pos()
		b.last, b.offset = last.Pos(), last.offset
	} else if there, err := l.hasRecord(r, end); err != nil || !there {
		b.leave(r)
		return err
	}
	b.state.segments = append([]segment{{r.Segment, first.Seq}}, b.state.segments...)
	b.state.begin, b.state.beginOffset = record.Pos{Seq: first.Seq - 1, Sum: first.Prev}, first.offset-first.size
	b.leave(keyRange{r.Segment, r.First, first.Seq - 1})
	b.leave(keyRange{r.Segment, end.Seq + 1, r.Last})
	return nil
}

func (b *rebuilt) leave(r keyRange) {
	if r.First <= r.Last {
		b.aside = append(b.aside, r)
		b.end = max(b.end, r.Last)
	}
}

// hasRecord reports whether the range r holds an intact record with the number and checksum of pos.
func (l *Log) hasRecord(r keyRange, pos record.Pos) (bool, error) {
	if pos.Seq < r.First || pos.Seq > r.Last {
		return false, nil
	}
	rec, _, err := l.j.getRecord(l.v, r.Segment, pos.Seq)
	if _, ok := errors.AsType[*CorruptError](err); ok {
		return false, nil
	}
	return err == nil && rec.Pos() == pos, err
}

// findIntact returns the location of the first intact record in r, or of the last if last is set. It returns nil if r has
// no intact record.
func (l *Log) findIntact(r keyRange, last bool) (*location, error) {
	for n := range r.Last - r.First + 1 {
		seq := r.First + n
		if last {
			seq = r.Last - n
		}
		rec, offset, err := l.j.getRecord(l.v, r.Segment, seq)
		if err == nil {
			return &location{rec.Header, offset, uint64(len(rec.Raw))}, nil
		}
		if _, ok := errors.AsType[*CorruptError](err); !ok {
			return nil, err
		}
	}
	return nil, nil
}

// runs returns the volume's unquarantined record ranges, one per segment, ascending. They may have holes.
func (l *Log) runs() (out []keyRange, err error) {
	for _, s := range l.unowned {
		it, err := dbOf(l.j).NewIter(&pebble.IterOptions{LowerBound: s.lo, UpperBound: s.hi})
		if err != nil {
			return nil, readError(l.v, 0, err)
		}
		for ok := it.First(); ok; {
			id, first, _ := parseRecordKey(it.Key())
			next := recordKey(l.v, id+1, 0)
			if !it.SeekLT(next) {
				break // another seek would clear the iterator's error
			}
			_, last, _ := parseRecordKey(it.Key())
			out = append(out, keyRange{id, first, last})
			ok = it.SeekGE(next)
		}
		if err := errors.Join(it.Error(), it.Close()); err != nil {
			return nil, readError(l.v, 0, err)
		}
	}
	return out, nil
}
