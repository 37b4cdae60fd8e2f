package snapshot

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a request to view the volume at a sequence number between two snapshots. Does: maps the extents that the
// volume's records wrote between the earlier snapshot and that number. Goes to: View.

// writtenStep is how many headers of records are in memory at once.
const writtenStep = 16 << 10

// LookAt opens the volume as it was after record seq, using snapshot b at or below seq and the volume's
// records since. It returns journal.ErrTrimmed if those records are gone.
func (p *Store) LookAt(b Snapshot, seq record.Seq) (*View, error) {
	v, err := p.lookAt(b, seq)
	if now := p.current(b); errors.Is(err, ErrGone) && !now.storedAs(b) {
		return p.lookAt(now, seq)
	}
	return v, err
}

// current returns b as it is stored now, which differs once it has been compacted or fetched again.
func (p *Store) current(b Snapshot) Snapshot {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.snapshots.List, b.Same); i >= 0 && !p.snapshots.List[i].Partial {
		return p.snapshots.List[i]
	}
	return b
}

func (p *Store) lookAt(b Snapshot, seq record.Seq) (*View, error) {
	v, found := p.join(b, seq)
	if found {
		<-v.opened // another caller opens the shared view, so wait until it has finished
	} else {
		v.err = v.open()
		if v.err == nil && seq != b.Seq {
			if err := v.findWritten(); err != nil {
				v.err = fmt.Errorf("look at number %d: %w", seq, err)
			}
		}
		close(v.opened)
	}
	if v.err != nil {
		v.Close()
		return nil, v.err
	}
	return v, nil
}

// findWritten fills v.written with the extents that the volume's records wrote between the base snapshot and v.Seq. It
// reads the record headers newest first, so that only the last write to each byte is mapped and uses memory.
func (v *View) findWritten() error {
	defer v.p.PinLogs()()
	log := v.p.o.Records()
	if v.p.mayBeTrimmed(v.below.Seq) || log == nil {
		return journal.ErrTrimmed
	}
	last, err := log.Header(v.Seq)
	if err != nil {
		return err
	}
	v.Time = last.Time
	grown := false
	var step []piece
	for hi := v.Seq; hi > v.below.Seq; {
		lo := v.below.Seq + 1
		if hi-lo >= writtenStep {
			lo = hi - writtenStep + 1
		}
		step = step[:0]
		size := int64(0)
		if err := log.Headers(lo, hi, func(h *record.Header) error {
			switch {
			case h.Kind == record.KindWrite:
				step = append(step, piece{h.Extent(), h.Seq})
			case h.Kind.ChangesImage():
				step = append(step, piece{h.Extent(), 0})
			case h.Kind == record.KindResize:
				size = h.Length
			}
			return nil
		}); err != nil {
			return err
		}
		if size != 0 && !grown {
			v.Size = size
			grown = true
		}
		slices.Reverse(step)
		if v.written.add(step...) {
			v.move(&v.written)
		}
		hi = lo - 1
	}
	// Space that a resize has added since the snapshot reads as zero, unless a record has written it. That includes the
	// rest of a partial last block, which was not saved.
	v.written.add(piece{record.Extent{Lo: v.below.Size, Hi: v.Size}, 0})
	return nil
}

// Comes from: the volume, when its state machine asks to trim the journal. Does: retains the records that
// views still need. Goes to: the volume's journal.

// Trim returns how far the volume's journal may be trimmed, given that nothing else needs the records through
// upto. The volume's loop calls it.
func (p *Store) Trim(upto record.Seq) record.Seq {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spared = upto
	upto = min(upto, p.retained())
	p.trimmedTo = max(p.trimmedTo, upto)
	return upto
}

// Spared returns the record number up to which the volume's journal would be trimmed if the snapshot store did not
// retain records. It is the argument of the last call of Trim.
func (p *Store) Spared() record.Seq {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.spared
}

// retained returns the number above which the volume's records are retained for history, views or a rollback. The
// caller holds mu.
func (p *Store) retained() record.Seq {
	from := record.Seq(math.MaxUint64)
	if p.exact != 0 {
		from = p.exact
	}
	for v := range p.views {
		if v.Seq > v.below.Seq {
			from = min(from, v.below.Seq)
		}
	}
	if now, goes := p.snapshots.back(); goes {
		if b, ok := p.snapshots.newest(now.Back); ok && b.Seq < now.Back {
			from = min(from, b.Seq)
		}
	}
	return from
}

// mayBeTrimmed reports whether records above seq may already be trimmed. If not, a registered view retains
// them from now on.
func (p *Store) mayBeTrimmed(seq record.Seq) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.trimmedTo > seq
}

// release asks the volume to trim its journal if records that were retained for history, views or a rollback are no
// longer needed.
func (p *Store) release() {
	p.mu.Lock()
	more := min(p.spared, p.retained()) > p.trimmedTo
	p.mu.Unlock()
	if more {
		p.o.Trim()
	}
}
