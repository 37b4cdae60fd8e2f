package archive

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a base or a standby that wants to build on an earlier state. Does: says whether the volume's history
// leads from that state to the present (rules E1 and E2). Goes to: parent.go, restore/patch.go and the status.

// ErrBreak is the ErrTrimmed for the record with which the operator has accepted a changed or older image. That record
// is never archived. So the archive has a gap there, and no reader of any release applies the later records to the
// earlier content.
var ErrBreak = fmt.Errorf("the operator has accepted an image that no records have made: %w", ErrTrimmed)

// BeforeBreak returns the records that precede the acceptance of an image, or ErrBreak if there are none. A Journal
// passes all its records through BeforeBreak.
func BeforeBreak(recs []*record.Record) ([]*record.Record, error) {
	switch i := slices.IndexFunc(recs, roster.AcceptsImage); {
	case i == 0:
		return nil, ErrBreak
	case i > 0:
		return recs[:i], nil
	}
	return recs, nil
}

// PositionOf returns the position of a state that a standby has reached.
func PositionOf(m writers.Moment) epochs.Position {
	return epochs.Position{Pos: m.Pos(), Epoch: m.Epoch, EpochSum: m.EpochSum}
}

func (b *Base) position() epochs.Position {
	return epochs.Position{Pos: b.At, Epoch: b.Epoch, EpochSum: b.EpochSum}
}

// Position returns the state of the source from which the layer departs.
func (d *Departure) Position() epochs.Position {
	return epochs.Position{Pos: record.Pos{Seq: d.Number, Sum: d.Sum}, Epoch: d.Epoch, EpochSum: d.EpochSum}
}

func epochStarts(list []Epoch) (starts []wire.EpochStart) {
	for _, e := range list {
		starts = append(starts, wire.EpochStart{Epoch: e.Epoch, First: record.Pos{Seq: e.First, Sum: e.Sum}})
	}
	return starts
}

// Agrees reports whether the archive is known to end with a record of this server's history, or to be empty. It is safe
// for concurrent use, and asks the journal each time, because this server may since have lost a split brain.
func (u *Uploader) Agrees() bool {
	u.mu.Lock()
	end, foreign := u.end, u.foreign
	u.mu.Unlock()
	if foreign || end.Seq == 0 {
		return !foreign
	}
	if own, err := u.Journal.TimedPos(end.Seq); err == nil {
		return own.Pos == end.Pos
	}
	return end.Seq <= u.Journal.Committed() && end == u.locate(end.Pos)
}

// EndsOutside reports whether the newest record that a reader finds in the store is outside the journal's history. In
// contrast to Uploader.Agrees, it relies on nothing that the server remembers. IsDamage is true of the error if the
// manifest is missing, cold or damaged.
func (a *Archive) EndsOutside(ctx context.Context, j Journal) (bool, error) {
	h, err := a.Manifest(ctx)
	if err != nil {
		return false, fmt.Errorf("read the volume's manifest: %w", ColdAsLost(err))
	}
	u := Uploader{Archive: a, Journal: j}
	if a.Store.MayKeepVersions() { // the manifest may lag behind the log segments
		err = u.extend(ctx, h, len(h.Timelines)-1)
	}
	return err == nil && u.isForeign(h), err
}

// locate returns the position of one of this server's records.
func (u *Uploader) locate(at record.Pos) epochs.Position {
	return epochs.Locate(epochStarts(u.Journal.Epochs()), at)
}

// spans reports whether a chain of log segments shows the checksum of record seq.
func spans(chain []LogSegment, seq record.Seq) bool {
	return len(chain) > 0 && chain[0].From.Seq <= seq && seq <= chain[len(chain)-1].To.Seq
}

// descends reports whether a chain of the volume's log segments continues the state at a position, whose epoch the
// caller has checked. If the chain does not reach back so far, the epoch suffices, unless the volume may have used the
// position's number twice.
func (a *Archive) descends(ctx context.Context, chain []LogSegment, at record.Pos, abandoned Abandonments) (bool, error) {
	if at.Sum != 0 && spans(chain, at.Seq) {
		if passes, err := a.Passes(ctx, chain, at); !IsDamage(ColdAsLost(err)) {
			return passes, err
		}
	}
	return !abandoned.MayInclude(at.Seq), nil
}

// BaseContinues reports whether base b, which lies on chain in the manifest planned, descends from the state at a
// position. h is the volume's stored manifest, or nil.
func (a *Archive) BaseContinues(ctx context.Context, b *Base, chain []LogSegment, planned, h *Manifest, from epochs.Position) (bool, error) {
	if h == nil || from.Seq > b.From.Seq {
		return false, nil
	}
	if starts := epochStarts(h.Epochs); !from.In(starts, 0) || !b.position().In(starts, 0) {
		return false, nil
	}
	return a.descends(ctx, chain, from.Pos, slices.Concat(h.Abandonments, planned.Abandonments))
}
