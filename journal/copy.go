package journal

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the move of a copy to another disk. Does: makes a log of this journal equal to one of another journal,
// which it only reads, so that a slow target delays no writer. Goes to: Log.Write.

// Copier copies a log that is in use to another journal. It is for one goroutine at a time, and needs no closing.
//
// The target keeps its own meta values until Finish, and others may write them meanwhile. Log.Clear or DropVolume
// removes a half copy, also after a crash.
type Copier struct {
	from, to    *Log
	quarantines []*quarantineCopy
	carried     func(*CorruptError) // nil without CarryDamage
}

// BeginCopy returns a Copier of a log of another journal into j. It first clears j's log with the same id.
func (j *Journal) BeginCopy(from *Log) (*Copier, error) {
	if from.j == j {
		return nil, fmt.Errorf("copy log %s: it is already in journal %s", from.v, j.o.Dir)
	}
	to, err := j.Log(from.v)
	if to == nil { // Clear repairs a log whose end is damaged
		return nil, err
	}
	if err := to.Clear(); err != nil {
		return nil, err
	}
	return &Copier{from: from, to: to}, nil
}

// Clear durably removes the log's records and quarantines, and keeps its meta values. The log then ends at zero.
// Clear may use the reserved space.
func (l *Log) Clear() error {
	if err := await(l.Write(Batch{Reset: &record.Pos{}, Urgent: true})); err != nil {
		return err
	}
	quarantines, err := l.Quarantines()
	if err != nil {
		return err
	}
	for _, q := range quarantines {
		if err := l.DropQuarantine(q.Name); err != nil {
			return err
		}
	}
	return nil
}

// Step repeats the source's trims, cuts and resets, and durably copies the next records. It stops after the record that
// reaches maxBytes or BatchBytes. It returns the bytes copied, and an estimate of those left, which is 0 only if the
// copy has caught up. A damaged record gives a *CorruptError, but see CarryDamage. Step may be called again after any error.
func (c *Copier) Step(maxBytes int64) (copied, left int64, err error) {
	cuts := c.from.cuts()
	copied, err = c.step(int(min(max(maxBytes, 1), BatchBytes)))
	left = c.left()
	if overtaken(err, c.from.cuts() != cuts) {
		return copied, max(left, 1), nil
	}
	return copied, left, c.explain(err)
}

// overtaken reports whether a concurrent change of the source explains an error. The next step repeats that change.
func overtaken(err error, wasCut bool) bool {
	_, gap := errors.AsType[*GapError](err)
	_, corrupt := errors.AsType[*CorruptError](err)
	return errors.Is(err, ErrTrimmed) || wasCut && (gap || corrupt || errors.Is(err, ErrNotYet))
}

// cuts returns a number that grows with each Cut and Reset.
func (l *Log) cuts() uint32 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.state.highest
}

// Finish copies what is left and then replaces all meta values atomically. It returns the whole and durable copy.
// Nothing may write to the source meanwhile. Step and Finish may be called again, until the caller writes to the copy.
func (c *Copier) Finish() (*Log, error) {
	last := c.from.Last()
	for caughtUp := false; !caughtUp; {
		_, left, err := c.Step(BatchBytes)
		if err != nil {
			return nil, err
		}
		if c.from.Last() != last {
			return nil, c.explain(errors.New("the log was written during the last step"))
		}
		caughtUp = left == 0
	}
	if err := c.copyMeta(); err != nil {
		return nil, c.explain(err)
	}
	return c.to, nil
}

func (c *Copier) explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("copy log %s from %s to %s: %w", c.from.v, c.from.j.o.Dir, c.to.j.o.Dir, err)
}

func (c *Copier) step(maxBytes int) (int64, error) {
	if c.from.removed.Load() || c.to.removed.Load() {
		return 0, ErrNoVolume
	}
	if err := errors.Join(c.from.broken(), c.to.j.writable()); err != nil {
		return 0, err
	}
	cuts := c.from.cuts()
	if err := c.alignQuarantines(); err != nil {
		return 0, err
	}
	if err := c.align(); err != nil {
		return 0, err
	}
	for _, q := range c.quarantines {
		if len(q.rest) > 0 {
			return c.copyQuarantined(q, maxBytes)
		}
	}
	bytes, err := c.copyRecords(maxBytes)
	if c.carries(err) {
		return c.copyAroundDamage(maxBytes, cuts)
	}
	return bytes, err
}

func (c *Copier) left() (bytes int64) {
	if last := c.to.Last(); last != c.from.Last() || c.to.Begin() != c.from.Begin() {
		done, _ := c.from.BytesThrough(last.Seq) // 0 if the source no longer has that record
		bytes = max(1, c.from.Bytes()-done)
	}
	for _, q := range c.quarantines {
		if len(q.rest) > 0 {
			bytes += max(1, q.source.Bytes-q.copied)
		}
	}
	return bytes
}

// align removes the records from the copy that the source no longer has.
func (c *Copier) align() error {
	begin := c.from.Begin()
	common, found, err := c.lastCommon(begin)
	if err != nil {
		return err
	}
	if !found {
		return await(c.to.Write(Batch{Reset: &begin}))
	}
	if common != c.to.Last() {
		if err := await(c.to.Write(Batch{Cut: &Cut{After: common}})); err != nil {
			return err
		}
	}
	if err := c.to.Trim(begin.Seq); err != nil || c.to.Begin() == begin {
		return err
	}
	return await(c.to.Write(Batch{Reset: &begin})) // the source was reset meanwhile, or damage has stopped the trim
}

// lastCommon returns the last position from begin on that both logs have. It bisects, because the chain of checksums
// makes all records before a common one equal.
func (c *Copier) lastCommon(begin record.Pos) (common record.Pos, found bool, err error) {
	if begin.Seq < c.to.Begin().Seq {
		return common, false, nil
	}
	lo, end := begin.Seq, min(c.from.Last().Seq, c.to.Last().Seq)+1
	for seq := end - 1; lo < end; seq = lo + (end-lo)/2 { // usually the first try ends the search
		theirs, errFrom := c.sourcePosition(seq)
		ours, errTo := c.to.Position(seq)
		if err := errors.Join(errFrom, errTo); err != nil {
			return common, false, err
		}
		if ours == theirs {
			common, found, lo = ours, true, seq+1
		} else {
			end = seq
		}
	}
	return common, found, nil
}

// copyRecords appends the source's next records to the copy. Packed records stay packed, and others stay unpacked.
func (c *Copier) copyRecords(maxBytes int) (bytes int64, err error) {
	first, last := c.to.Last().Seq+1, c.from.Last().Seq
	if first > last {
		return 0, nil
	}
	unpacked := c.from.lastUnpacked()
	b := Batch{Pack: first > unpacked}
	if !b.Pack {
		last = min(last, unpacked)
	}
	_, err = c.from.Read(first, last, maxBytes, func(r *record.Record) error {
		b.Records = append(b.Records, r)
		bytes += int64(len(r.Raw))
		return nil
	})
	if err == nil {
		err = await(c.to.Write(b))
	}
	for _, r := range b.Records {
		r.Free()
	}
	if err != nil {
		return 0, err
	}
	return bytes, nil
}

func (c *Copier) copyMeta() error {
	values, err := c.from.MetaAll()
	if err != nil {
		return err
	}
	if err := c.to.beginChange(); err != nil {
		return err
	}
	defer c.to.endChange()
	old, err := c.to.MetaAll()
	if err != nil {
		return err
	}
	for key := range old {
		if _, kept := values[key]; !kept {
			values[key] = nil
		}
	}
	var b Batch
	for _, key := range slices.Sorted(maps.Keys(values)) {
		b.Meta = append(b.Meta, MetaOp{key, values[key]})
	}
	return await(c.to.writeLocked(&b))
}
