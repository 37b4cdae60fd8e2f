package journal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Report is the result of Verify.
type Report struct {
	First, Last record.Seq // the log's range when Verify began; Last < First: empty
	Records     int64      // intact records
	Bytes       int64      // the total size of the intact records
	Damaged     int64      // records that are damaged, missing or not chained
	Damage      []*CorruptError
	Quarantined int64 // intact records in quarantines
}

// Err returns the first damage and the number of damaged records, or nil if there are none.
func (r *Report) Err() error {
	if r.Damaged == 0 {
		return nil
	}
	return fmt.Errorf("%d of %d records are damaged, the first: %w", r.Damaged, r.Damaged+r.Records, r.Damage[0])
}

func (r *Report) note(c *CorruptError) {
	r.Damaged++
	if len(r.Damage) < reportMax {
		r.Damage = append(r.Damage, c)
	}
}

// Verify reads every record of the log and of its quarantines and checks sums, numbers and the chain; writes may
// continue meanwhile. progress, if not nil, is called periodically with the last number checked. An error means
// that reading failed; damage is listed in the Report.
func (l *Log) Verify(ctx context.Context, progress func(record.Seq)) (Report, error) {
	if err := l.j.usable(); err != nil {
		return Report{}, err
	}
	begin := l.Begin()
	last := l.Last()
	rep := Report{First: begin.Seq + 1, Last: last.Seq}
	if err := l.broken(); err != nil {
		return rep, err
	}
	prev := begin
	for seq := rep.First; seq <= last.Seq; {
		if err := ctx.Err(); err != nil {
			return rep, fmt.Errorf("verify journal of volume %s at record %d: %w", l.v, seq, err)
		}
		next, err := l.Read(seq, last.Seq, 1<<20, func(r *record.Record) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			if prev.Seq == r.Seq-1 && prev.Sum != r.Prev {
				rep.note(&CorruptError{l.v, r.Seq, fmt.Errorf("%w: prev is %016x, record %d has sum %016x", record.ErrCorrupt, r.Prev, prev.Seq, prev.Sum)})
			} else {
				rep.Records++
				rep.Bytes += int64(len(r.Raw))
			}
			prev = r.Pos()
			r.Free()
			return nil
		})
		var c *CorruptError
		switch {
		case errors.Is(err, ErrTrimmed): // the record was trimmed meanwhile
			next = l.First()
		case errors.As(err, &c):
			rep.note(c)
			next = max(next, c.Seq) + 1
		case err != nil:
			return rep, fmt.Errorf("verify journal of volume %s: %w", l.v, err)
		}
		seq = next
		if progress != nil {
			progress(seq - 1)
		}
	}
	return rep, l.verifyQuarantines(ctx, &rep)
}

func (l *Log) verifyQuarantines(ctx context.Context, rep *Report) error {
	qs, err := l.Quarantines()
	if err != nil {
		return err
	}
	for _, q := range qs {
		err := l.ReadQuarantine(q.Name, func(r *record.Record) error {
			rep.Quarantined++
			r.Free()
			return ctx.Err()
		})
		if c, ok := errors.AsType[*CorruptError](err); ok {
			rep.note(c)
		} else if err != nil && !errors.Is(err, ErrNoQuarantine) {
			return err
		}
	}
	return nil
}

// Replace durably replaces a damaged record with one from a peer. It returns ErrProof unless that is exactly the
// record that the chain expects: its header sum must equal the next record's prev, or the log's last sum.
func (l *Log) Replace(rec *record.Record) error {
	if err := l.beginChange(); err != nil {
		return err
	}
	defer l.endChange()
	if err := l.replaceLocked(rec); err != nil {
		return fmt.Errorf("replace record %d in journal of volume %s: %w", rec.Seq, l.v, err)
	}
	return nil
}

func (l *Log) replaceLocked(rec *record.Record) error {
	if err := l.j.writable(); err != nil {
		return err
	}
	if err := l.within(rec.Seq); err != nil {
		return err
	}
	if rec.Seq > l.lastUnpacked() {
		return errors.New("a packed record cannot be replaced")
	}
	whole, err := record.Decode(rec.Raw)
	if err != nil {
		return err
	}
	want := l.last.Sum
	before := l.offset - uint64(len(rec.Raw))
	if rec.Seq < l.last.Seq {
		next, err := l.place(rec.Seq + 1)
		if err != nil {
			return fmt.Errorf("the next record is needed to verify the replacement's checksum: %w", err)
		}
		want = next.Prev
		before = next.offset - next.size - uint64(len(rec.Raw))
	}
	if whole.Volume != l.v || whole.Sum != want {
		return fmt.Errorf("%w: sum is %016x, the chain expects %016x", ErrProof, whole.Sum, want)
	}
	value := binary.LittleEndian.AppendUint64(nil, before+uint64(len(rec.Raw)))
	b := dbOf(l.j).NewBatch()
	if err := b.Set(recordKey(l.v, l.state.segmentOf(rec.Seq), rec.Seq), append(value, rec.Raw...), nil); err != nil {
		return err
	}
	if err := await(commitWithPayloads(l, b)); err != nil {
		return err
	}
	l.mu.Lock()
	l.damage = slices.DeleteFunc(l.damage, func(d *CorruptError) bool { return d.Seq == rec.Seq })
	l.mu.Unlock()
	return nil
}
