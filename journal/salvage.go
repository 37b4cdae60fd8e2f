package journal

import (
	"errors"
	"fmt"
	"math"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Salvage makes a broken log usable. If the log's end is damaged, Salvage cuts the log back to its last intact record
// or its Begin. If the log's state is damaged, Salvage rebuilds the log from its records, and the log may end up empty.
// The records that are left over go to c's quarantine for inspection.
//
// meta is written in the same batch, which is durable on return. The caller must record in meta that the log has lost
// data. If Salvage returns a *CorruptError, only a Reset helps.
func (l *Log) Salvage(c Cut, meta []MetaOp) (record.Pos, error) {
	if err := l.beginChange(); err != nil {
		return record.Pos{}, err
	}
	defer l.endChange()
	pos, err := l.salvageLocked(&c, meta)
	if err != nil {
		return record.Pos{}, fmt.Errorf("salvage journal of volume %s: %w", l.v, err)
	}
	return pos, nil
}

func (l *Log) salvageLocked(c *Cut, meta []MetaOp) (record.Pos, error) {
	if err := l.j.writable(); err != nil {
		return record.Pos{}, err
	}
	if l.bad == nil {
		return l.last, nil
	}
	b, err := l.remains()
	if err != nil {
		return record.Pos{}, err
	}
	if len(b.state.segments) >= segmentsMax || len(b.aside) > segmentsMax {
		return record.Pos{}, l.bad
	}
	s := step{l: l, state: b.state, dirty: true}
	if len(b.aside) > 0 {
		c.After = b.last
		if s.quarantine, err = l.newQuarantine(c, record.Pos{Seq: b.end}, b.aside, 0); err != nil {
			return record.Pos{}, err
		}
	}
	s.state.cut(b.last.Seq)
	if err := await(s.commit(&Batch{Meta: meta}, 0)); err != nil {
		return record.Pos{}, err
	}
	l.mu.Lock()
	l.state = s.state
	l.last = b.last
	l.offset = b.offset
	l.bad = nil
	l.mu.Unlock()
	l.deleted = s.state.begin.Seq
	l.deletedOffset = s.state.beginOffset
	l.unowned = nil
	l.dirty = false
	l.exists = true
	l.known = true
	l.hidden = false
	if err := l.checkEnds(); err != nil {
		return record.Pos{}, err
	}
	return b.last, l.sweep(nil)
}

// remains works out, for Salvage, which records of a damaged log can stay in the log, and which must be set aside.
func (l *Log) remains() (b rebuilt, err error) {
	bad := l.bad.Seq
	if bad == 0 {
		return l.rebuild()
	}
	b.state = l.state
	if b.last, b.offset, err = l.lastIntact(bad); err != nil {
		return b, err
	}
	b.aside = l.state.ranges(b.last.Seq+1, bad)
	b.end = bad
	if r := &b.aside[len(b.aside)-1]; l.hidden && r.Segment == l.state.segmentOf(math.MaxUint64) {
		r.Last = math.MaxUint64 - 1 // damage hides the true end, so quarantine the rest of the last segment, which nothing else uses
	}
	return b, nil
}

// lastIntact returns the last intact record before the damaged record bad, or Begin.
func (l *Log) lastIntact(bad record.Seq) (record.Pos, uint64, error) {
	for seq := bad - 1; seq > l.state.begin.Seq; seq-- {
		r, offset, err := l.get(seq)
		if err == nil {
			return r.Pos(), offset, nil
		}
		if _, ok := errors.AsType[*CorruptError](err); !ok {
			return record.Pos{}, 0, err
		}
	}
	return l.state.begin, l.state.beginOffset, nil
}
