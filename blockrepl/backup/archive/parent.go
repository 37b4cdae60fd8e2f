package archive

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a base that is about to be made. Does: finds an earlier base in the same history, and all blocks in which
// the two may differ. Goes to: merge.go.
//
// A changed block that is overlooked here stays wrong in every later base. So a parent is used only if its position proves
// that it is in the volume's history (position.go), and if no break has followed it.

// parentsMax bounds the bases that are tried as the parent of a new one.
const parentsMax = 4

// parent is an earlier base from which a new base inherits the unchanged blocks.
type parent struct {
	*Base
	number  record.Seq // the record number of the base: its From, or the number of its snapshot
	changed *BlockSet
}

// Changes calls visit for each extent in which two states of a volume may differ. If it cannot name them all, it
// returns false.
type Changes func(ctx context.Context, visit func(record.Extent)) (known bool)

// parentBy returns b as the parent for a volume of size bytes, or nil if changes cannot say how the two differ.
func parentBy(ctx context.Context, b *Base, number record.Seq, size int64, changes Changes) *parent {
	p := &parent{b, number, NewBlockSet(size)}
	if changes == nil || !changes(ctx, p.changed.Add) {
		return nil
	}
	return p
}

// candidate reads a base that may become the parent for a volume of size bytes. It returns nil if the base is of no use.
func (a *Archive) candidate(ctx context.Context, name BaseName, size int64) (*Base, error) {
	b, err := a.Base(ctx, name)
	if IsDamage(ColdAsLost(err)) || err == nil && b.Size > size {
		return nil, nil
	}
	return b, err
}

// findParent returns the newest base for which the blocks changed up to the start of copy c are known, or nil.
func (c *Copy) findParent(ctx context.Context, size int64) (*parent, error) {
	names := slices.DeleteFunc(slices.Clone(c.bases), func(b BaseName) bool { return b.At.Seq > c.from.Seq || c.history.abandoned.Has(b.At) })
	history := c.u.journalHistory()
	for _, name := range slices.Backward(names[max(0, len(names)-parentsMax):]) {
		b, err := c.a.candidate(ctx, name, size)
		if err != nil {
			return nil, err
		}
		if b == nil || !history.continues(b) {
			continue
		}
		if ok, err := c.history.hasRecord(ctx, c.a, b.At); err != nil {
			return nil, err
		} else if !ok {
			continue
		}
		if c.u.ChangesSince != nil {
			if p := parentBy(ctx, b, b.From.Seq, size, c.u.ChangesSince(history.epochAt(b.From.Seq), b.From.Seq)); p != nil {
				return p, nil
			}
		}
		p, _, err := c.a.parentByRecords(ctx, b, size, c.from, c.from.Seq)
		if p != nil || err != nil {
			return p, err
		}
	}
	return nil, ctx.Err()
}

// parentByRecords returns base b as a parent, with the blocks that the archived records change between b and record
// upto. It reads the chain of log segments that leads to end, and returns nil unless b lies on that chain and the store
// has all those records. epoch is the epoch of record upto.
func (a *Archive) parentByRecords(ctx context.Context, b *Base, size int64, end record.Pos, upto record.Seq) (p *parent, epoch record.Epoch, err error) {
	segments, err := a.Segments(ctx, b.From.Seq)
	if err != nil {
		return nil, epoch, err
	}
	chain := NewChains(segments).To(end, b.From.Seq)
	ok, err := a.OnChain(ctx, chain, Timeline{To: TimedPos{Pos: end}}, b.BaseName)
	if ok {
		p = &parent{b, b.From.Seq, NewBlockSet(size)}
		epoch = b.Epoch
		chain = slices.DeleteFunc(chain, func(segment LogSegment) bool { return segment.From.Seq >= upto })
		err = PrefetchSegments(ctx, a, chain, a.Records, func(_ LogSegment, recs []*record.Record) error {
			for _, r := range recs {
				if r.Seq <= b.From.Seq || r.Seq > upto {
					continue
				}
				epoch = r.Epoch
				if r.Kind.ChangesImage() {
					p.changed.Add(r.Extent())
				}
			}
			return nil
		})
	}
	if IsDamage(ColdAsLost(err)) {
		return nil, epoch, nil
	}
	return p, epoch, err
}

// findParent returns a base whose differences to the snapshot are known, or nil. It prefers the nearest before the
// snapshot.
func (c *SnapshotCopy) findParent(ctx context.Context, a *Archive, size int64) (*parent, error) {
	names, err := a.Bases(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Backward(names) {
		if name.At.Seq > c.Number {
			continue
		}
		if c.Earlier == nil || c.Earlier.Number < name.From.Seq {
			if p, err := c.parentBefore(ctx, a, name, size); p != nil || err != nil {
				return p, err
			}
		}
		break
	}
	if c.Earlier != nil && c.Earlier.Number >= c.History.lastBreak {
		b, err := a.candidate(ctx, c.Earlier.BaseName(), size)
		if err != nil {
			return nil, err
		}
		if b != nil {
			if p := parentBy(ctx, b, c.Earlier.Number, size, c.SinceEarlier); p != nil {
				return p, nil
			}
		}
	}
	later := slices.IndexFunc(names, func(b BaseName) bool { return b.From.Seq >= c.Number && b.At.Seq <= c.History.committed })
	if later < 0 {
		return nil, ctx.Err()
	}
	b, err := a.candidate(ctx, names[later], size)
	if b == nil || !c.History.continues(b) || c.Number < c.History.lastBreak {
		return nil, err
	}
	if ok, err := c.History.hasRecord(ctx, a, b.At); !ok || err != nil {
		return nil, err
	}
	return parentBy(ctx, b, b.From.Seq, size, c.Afterwards), ctx.Err()
}

// parentBefore returns a base of the volume as the snapshot's parent, if the archive has the records between the two.
func (c *SnapshotCopy) parentBefore(ctx context.Context, a *Archive, name BaseName, size int64) (*parent, error) {
	timelines := c.History.archivedTimelines
	i := slices.IndexFunc(timelines, func(l Timeline) bool { return l.Contains(name) && c.Number <= l.To.Seq })
	if i < 0 {
		return nil, nil
	}
	b, err := a.candidate(ctx, name, size)
	if b == nil || !c.History.continues(b) {
		return nil, err
	}
	p, epoch, err := a.parentByRecords(ctx, b, size, timelines[i].To.Pos, c.Number)
	if err != nil || !c.History.holds(epoch, c.Number) { // the archive may still end in records that the volume has abandoned
		return nil, err
	}
	return p, nil
}

// History holds the epochs (periods of one master) and archived timelines that a server knew of at one time. It tells
// whether an archived record or base belongs to the volume's sequence of writes, or to an abandoned one.
type History struct {
	committed         record.Seq
	epochs            []Epoch // the epochs in the server's journal
	lastBreak         record.Seq
	journal           Journal
	abandoned         Abandonments
	archivedTimelines []Timeline // the timelines in the archive; nil if they end in another history
}

// History returns the volume's history as of the last Refresh.
func (u *Uploader) History() History {
	h := u.journalHistory()
	h.abandoned = u.manifest.Abandonments
	if u.Agrees() {
		h.archivedTimelines = slices.Clone(u.manifest.Timelines)
	}
	return h
}

// journalHistory is like History, but omits the archive's timelines, and so may be called from any goroutine.
func (u *Uploader) journalHistory() History {
	h := History{committed: u.Journal.Committed(), epochs: u.Journal.Epochs(), journal: u.Journal}
	if u.LastBreak != nil {
		h.lastBreak = u.LastBreak()
	}
	return h
}

// continues reports whether the epochs place base b in the volume's history, and no break has followed b.
func (h *History) continues(b *Base) bool {
	return b.At.Seq <= h.committed && b.position().In(epochStarts(h.epochs), 0) && !h.epochAt(b.From.Seq).IsZero() && b.From.Seq >= h.lastBreak
}

// hasRecord compares the checksum of a record, which the epochs place in the volume's history, with the journal or else
// with the archived records.
func (h *History) hasRecord(ctx context.Context, a *Archive, at record.Pos) (bool, error) {
	if own, err := h.journal.TimedPos(at.Seq); err == nil {
		return own.Pos == at, nil
	}
	if len(h.archivedTimelines) == 0 {
		return false, nil
	}
	segments, err := a.Segments(ctx, at.Seq)
	if err != nil {
		return false, err
	}
	end := h.archivedTimelines[len(h.archivedTimelines)-1].To
	return a.descends(ctx, NewChains(segments).To(end.Pos, at.Seq), at, h.abandoned)
}

func (h *History) epochAt(seq record.Seq) record.Epoch {
	if seq > h.committed {
		return record.Epoch{}
	}
	return (&Manifest{Epochs: h.epochs}).EpochAt(seq)
}

// holds reports whether the record with this epoch and number is committed in the history.
func (h *History) holds(epoch record.Epoch, seq record.Seq) bool {
	return !epoch.IsZero() && h.epochAt(seq) == epoch
}
