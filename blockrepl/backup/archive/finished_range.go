package archive

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a base in progress. Does: periodically saves its progress. Goes to: the next attempt on any
// server, which resumes from there; the first base of a large volume takes a day.

// finishedRange is the saved progress of an unfinished base (full backup): the blocks [first, end) are uploaded.
type finishedRange struct {
	Version int   `json:"version"`    // layeredVersion, or renamedFrame if the layer is Renamed
	Size    int64 `json:"size_bytes"` // of the volume
	// Upto is the last record that may have affected these blocks.
	Upto TimedPos `json:"upto"`
	// Below lists the layers that the base inherits from an earlier one. Only an attempt with the same layers can reuse
	// this range.
	Below []Layer `json:"below,omitempty"`
	// Version1 marks a range that release 0.6.0 or 0.5.0 has stored for a base of version 1. No attempt reuses it.
	Version1 bool  `json:"version1,omitempty"`
	Data     int64 `json:"data_bytes"` // the bytes of data in the range's packs
	from     record.Pos
	first    int64
	end      int64
	packs    []byte // the range's packs, encoded by appendPack
}

// finishedRangeEvery is how often progress is saved, which bounds the work lost to an interruption.
const finishedRangeEvery = time.Minute

func (s *finishedRange) name() string {
	return posName(s.from) + "-" + Hex16(uint64(s.first)) + "-" + Hex16(uint64(s.end))
}

func parseFinishedRange(name string) (s *finishedRange, ok bool) {
	n, ok := ParseHex(name, 4)
	if !ok || n[2] >= n[3] || n[3] > record.MaxSize/BlockBytes {
		return nil, false
	}
	return &finishedRange{from: record.Pos{Seq: record.Seq(n[0]), Sum: n[1]}, first: int64(n[2]), end: int64(n[3])}, true
}

func (a *Archive) putFinishedRange(ctx context.Context, s *finishedRange) error {
	s.Version = max(s.Version, layeredVersion)
	return a.putList(ctx, frameVersion, kindFinishedRange, objstore.Join(a.Dir(objstore.FinishedRangesDir), s.name()), s, s.packs)
}

// finishedRanges lists the stored finished ranges, ordered by the start of their base and then by block.
func (a *Archive) finishedRanges(ctx context.Context) ([]*finishedRange, error) {
	return ListParsed(ctx, a, objstore.FinishedRangesDir, parseFinishedRange)
}

// partial is an unfinished base.
type partial struct {
	from           record.Pos
	upto           TimedPos         // the highest Upto of its finished ranges
	finishedRanges []*finishedRange // ascending; those of several attempts may overlap
}

// unfinished returns the newest resumable base that started after record number after, or nil. holds reports whether a
// position lies on the newest timeline. unfinished ignores the finished ranges of release 0.4.0, whose chunks need no
// second upload anyway.
func (a *Archive) unfinished(ctx context.Context, after record.Seq, size int64, holds func(record.Pos) (bool, error)) (*partial, error) {
	list, err := a.finishedRanges(ctx)
	if err != nil {
		return nil, err
	}
	for len(list) > 0 {
		from := list[len(list)-1].from
		first := slices.IndexFunc(list, func(s *finishedRange) bool { return s.from == from })
		if from.Seq <= after {
			return nil, nil
		}
		b := &partial{from: from}
		reached := map[int64]bool{0: true}
		for _, s := range list[first:] {
			if !reached[s.first] {
				continue
			}
			s.packs, err = a.readList(ctx, kindFinishedRange, objstore.Join(a.Dir(objstore.FinishedRangesDir), s.name()), s)
			if IsDamage(ColdAsLost(err)) {
				continue
			}
			if err != nil {
				return nil, err
			}
			if s.Version != layeredVersion && s.Version != renamedFrame || s.Size > size {
				continue
			}
			ok, err := holds(s.Upto.Pos)
			if err != nil {
				return nil, err
			}
			if !ok {
				continue
			}
			if s.Upto.Seq > b.upto.Seq {
				b.upto = s.Upto
			}
			b.finishedRanges = append(b.finishedRanges, s)
			reached[s.end] = true
		}
		if len(b.finishedRanges) > 0 {
			ok, err := holds(from)
			if ok || err != nil {
				return b, err
			}
		}
		list = list[:first]
	}
	return nil, nil
}

// dropFinishedRanges deletes the saved progress of all unfinished bases.
func (a *Archive) dropFinishedRanges(ctx context.Context) error {
	list, err := a.finishedRanges(ctx)
	var names []string
	for _, s := range list {
		names = append(names, s.name())
	}
	return errors.Join(err, objstore.DeleteLeftovers(ctx, a.Store, a.Dir(objstore.FinishedRangesDir), names...))
}
