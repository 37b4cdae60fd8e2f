package journal

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a Copier that meets a damaged record. Does: gives the copy a placeholder, which is a packed record that has
// only zeros for a header, and so reads as damaged. Its index entry keeps what the source still knows of the record.

const (
	// lostKind and lostSum stand in a placeholder's index entry for an outline and a checksum that are unreadable.
	lostKind record.Kind = 0
	lostSum  uint64      = 1
	// singleReadsMax bounds the records of a step that reads them one by one.
	singleReadsMax = 8 * groupRecords
)

// CarryDamage makes the Copier copy a damaged record as a damaged one, and call note with it. The copy is packed from there
// on, so the record cannot be replaced. An I/O error still stops the copying, because the next read may succeed.
func (c *Copier) CarryDamage(note func(*CorruptError)) { c.carried = note }

func (c *Copier) carries(err error) bool {
	errno, fromSystem := errors.AsType[syscall.Errno](err)
	return c.carried != nil && lastingDamage(err) && (!fromSystem || errno == syscall.ENOENT)
}

// copyAroundDamage is copyRecords for records of which some are damaged. cuts is the source's count from before align.
func (c *Copier) copyAroundDamage(maxBytes int, cuts uint32) (bytes int64, err error) {
	b, last := Batch{Pack: true}, c.to.Last()
	for end := min(c.from.Last().Seq, last.Seq+singleReadsMax); last.Seq < end && bytes < int64(maxBytes); {
		r, err := c.from.Get(last.Seq + 1)
		if damage, _ := errors.AsType[*CorruptError](err); c.carries(err) && c.from.cuts() == cuts {
			c.carried(damage)
			r, err = c.placeholderAfter(last)
		}
		if err != nil {
			return 0, err
		}
		b.Records, last = append(b.Records, r), r.Pos()
		bytes += int64(len(r.Raw))
	}
	if c.from.cuts() != cuts { // a placeholder follows any record, so Write would not notice
		return 0, fmt.Errorf("the log was cut meanwhile: %w", ErrNotYet)
	}
	if err := await(c.to.Write(b)); err != nil {
		return 0, err
	}
	return bytes, nil
}

func (c *Copier) placeholderAfter(prev record.Pos) (*record.Record, error) {
	pos, err := c.sourcePosition(prev.Seq + 1)
	if err != nil {
		return nil, err
	}
	h := record.Header{Volume: c.from.v, Kind: lostKind, Seq: pos.Seq, Sum: pos.Sum, Prev: prev.Sum}
	err = c.from.Outlines(pos.Seq, pos.Seq, func(o Outline) error {
		h.Kind, h.Offset, h.Length, h.Attachment = o.Kind, o.Extent.Lo, o.Extent.Len(), o.Attachment
		return nil
	})
	if err != nil && !c.carries(err) {
		return nil, err
	}
	return &record.Record{Header: h, Raw: make([]byte, record.HeaderSize)}, nil
}

// sourcePosition returns the position that the source's record seq gets in the copy.
func (c *Copier) sourcePosition(seq record.Seq) (record.Pos, error) {
	pos, err := c.from.Position(seq)
	if !c.carries(err) {
		return pos, err
	}
	next, err := c.from.place(seq + 1)
	if c.carries(err) {
		return record.Pos{Seq: seq, Sum: lostSum}, nil
	}
	return record.Pos{Seq: seq, Sum: next.Prev}, err
}
