package scrub

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each retry of lost blocks. A resync copies such blocks without their checksums. Does: fetches the
// checksums and patches (sums.Patch) from the other copies. Goes to: the image, so that a former copy can still repair
// the blocks when all copies that met the damage have been replaced.

// patchesRoute asks what a copy knows about the right content of a range.
var patchesRoute = route[fetch, patchList]{"patches", fetchWait}

// patchesBytes bounds the written blocks in one patchList; the rest needs another call.
const patchesBytes = 256 << 10

type patchList struct {
	stamp
	Patches []*sums.Patch `json:"patches,omitempty"`
	End     int64         `json:"end"` // the list covers the range up to this offset
}

func (a patchList) fits(x record.Extent) bool {
	return a.stamp.fits(x) && x.Lo < a.End && a.End <= x.Hi && len(a.Patches) <= blocksIn(x) && !slices.ContainsFunc(a.Patches, func(p *sums.Patch) bool {
		return p == nil || !p.Valid() || p.Block*repair.Block < x.Lo || p.Block*repair.Block >= a.End
	})
}

func (s *Scrubber) servePatches(_ context.Context, _ record.ServerID, q *fetch) (*patchList, error) {
	before := s.v.Position()
	r := &patchList{}
	for i, bytes := 0, 0; i < blocksIn(q.Range) && bytes < patchesBytes; i++ {
		b := blockOf(q.Range, i)
		p, err := s.img.Patch(b.Lo / repair.Block)
		if err != nil {
			return nil, err
		}
		if p != nil {
			r.Patches = append(r.Patches, p)
			bytes += len(p.Data)
		}
		r.End = b.Hi
	}
	r.stamp = s.stampSince(before)
	return r, nil
}

// Inheriting reports whether this copy has lost blocks, and has yet to ask the other copies for their checksums. A
// planned move keeps its old member that long.
func (s *Scrubber) Inheriting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.state.Lost) > 0 && !s.background.inherited
}

// inherit asks each copy in sync about the lost blocks of which nothing is known here.
func (s *Scrubber) inherit(ctx context.Context) {
	tries := 1
	if s.Inheriting() {
		tries = stepTries // a move may remove the other copy before the next retry
	}
	for _, id := range roster.Without(roster.IDs(s.v.Position().Roster.InSync), s.self) {
		err := s.inheritFrom(ctx, id)
		for try := 1; err != nil && try < tries && clock.Sleep(ctx, stepPause); try++ {
			err = s.inheritFrom(ctx, id)
		}
		if err != nil {
			s.log.Debug("the checksums of lost blocks were not fetched", "peer", id.String(), "err", err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.background.inherited = true
}

func (s *Scrubber) inheritFrom(ctx context.Context, from record.ServerID) error {
	for _, x := range s.now().Lost.Within(record.Extent{Hi: s.img.Size()}) {
		for x.Lo < x.Hi && ctx.Err() == nil {
			known, err := s.img.Patch(x.Lo / repair.Block)
			next := x.Lo + repair.Block
			if known == nil && err == nil {
				next, err = s.inheritPiece(ctx, from, record.Extent{Lo: x.Lo, Hi: min(x.Hi, x.Lo+pieceBytes)})
			}
			if err != nil {
				return err
			}
			x.Lo = next
		}
	}
	return ctx.Err()
}

// inheritPiece fetches the patches of x up to end, brings them to this copy's record number, and stores them.
func (s *Scrubber) inheritPiece(ctx context.Context, from record.ServerID, x record.Extent) (end int64, err error) {
	before := s.v.Position()
	r, err := patchesRoute.call(ctx, s, from, fetch{query: query{Range: x}})
	if err != nil {
		return 0, err
	}
	if len(r.Patches) == 0 {
		return r.End, nil
	}
	s.catchUp(ctx, r.High)
	return r.End, s.paused(func() error {
		now := s.v.Position()
		if r.Epoch != now.Epoch || r.High > now.Applied || !before.continues(now) {
			return errNotConsistent
		}
		if err := s.eachRecord(r.Low+1, now.Applied, r.redo); err != nil {
			return err
		}
		return s.img.Inherit(r.Patches, x.Lo, x.Len())
	})
}

// redo adds a record to the patches of the blocks that it changes.
func (a patchList) redo(rec *record.Record) error {
	changed := repair.Touches(rec)
	for _, p := range a.Patches {
		start := p.Block * repair.Block
		lo, hi := max(changed.Lo, start), min(changed.Hi, start+repair.Block)
		if lo >= hi {
			continue
		}
		data := make([]byte, hi-lo)
		if err := repair.Redo(data, lo, rec); err != nil {
			return err
		}
		p.Write(data, lo-start)
	}
	return nil
}
