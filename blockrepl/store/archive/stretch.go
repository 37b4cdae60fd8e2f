package archive

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a base in progress. Does: periodically saves its progress. Goes to: the next attempt on any
// server, which resumes from there; the first base of a large volume takes a day.

// stretch is the finished section of a base that covers chunks [first, end).
type stretch struct {
	Version int   `json:"version"`
	Size    int64 `json:"size_bytes"` // of the volume
	// Upto is the last record that may have affected these chunks.
	Upto   TimedPos `json:"upto"`
	from   record.Pos
	first  int64
	end    int64
	chunks []chunk
}

const stretchesDir = "stretches"

// stretchEvery is how often progress is saved, which bounds the work lost to an interruption.
const stretchEvery = time.Minute

func (s *stretch) name() string {
	return posName(s.from) + "-" + hex16(uint64(s.first)) + "-" + hex16(uint64(s.end))
}

func parseStretch(name string) (s *stretch, ok bool) {
	n, ok := parseHex(name, 4)
	if !ok || n[2] >= n[3] || n[3] > 1<<40 {
		return nil, false
	}
	return &stretch{from: record.Pos{Seq: record.Seq(n[0]), Sum: n[1]}, first: int64(n[2]), end: int64(n[3])}, true
}

func (a *Archive) putStretch(ctx context.Context, s *stretch) error {
	s.Version = baseVersion
	return a.putList(ctx, kindStretch, join(a.dir(stretchesDir), s.name()), s, s.chunks)
}

// stretches lists the stored stretches, ordered by the start of their base and then by chunk.
func (a *Archive) stretches(ctx context.Context) ([]*stretch, error) {
	return listParsed(ctx, a, stretchesDir, parseStretch)
}

// partial is an unfinished base, assembled from its leading contiguous stretches.
type partial struct {
	from record.Pos
	upto TimedPos // the highest Upto of its stretches
	base Base     // the chunks so far
	next int64    // index of the first chunk still to copy
}

// unfinished returns the newest resumable base that started after the given number, or nil. holds reports
// whether a position lies on the newest line.
func (a *Archive) unfinished(ctx context.Context, after record.Seq, size int64, holds func(record.Pos) (bool, error)) (*partial, error) {
	list, err := a.stretches(ctx)
	if err != nil {
		return nil, err
	}
	for len(list) > 0 {
		from := list[len(list)-1].from
		first := slices.IndexFunc(list, func(s *stretch) bool { return s.from == from })
		if from.Seq <= after {
			return nil, nil
		}
		b := &partial{from: from, base: Base{Version: baseVersion, Size: size}}
		for _, s := range list[first:] {
			if s.first != b.next {
				continue
			}
			s.chunks, err = a.readList(ctx, kindStretch, join(a.dir(stretchesDir), s.name()), s)
			if IsDamage(coldAsLost(err)) {
				break
			}
			if err != nil {
				return nil, err
			}
			if s.Size > size {
				break
			}
			ok, err := holds(s.Upto.Pos)
			if err != nil {
				return nil, err
			}
			if !ok {
				break
			}
			b.base.Size = min(b.base.Size, s.Size)
			if s.Upto.Seq > b.upto.Seq {
				b.upto = s.Upto
			}
			b.base.chunks, b.next = append(b.base.chunks, s.chunks...), s.end
		}
		if b.next > 0 {
			ok, err := holds(from)
			if ok || err != nil {
				return b, err
			}
		}
		list = list[:first]
	}
	return nil, nil
}

// dropStretches deletes all saved progress.
func (a *Archive) dropStretches(ctx context.Context) error {
	list, err := a.stretches(ctx)
	for _, s := range list {
		err = errors.Join(err, a.Store.Delete(ctx, join(a.dir(stretchesDir), s.name())))
	}
	return err
}
