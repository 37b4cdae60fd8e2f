package resync

import (
	"fmt"
	"iter"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the start of a copy. Does: obtains the master's holes, and plans to compare all
// but the holes of both images. Goes to: copying.go.
//
// The master's map is an answer like any other: each hole is at least as new as the query, and no newer than
// Applied. A later write into a hole reaches this server as a record.

// holesOf returns the long holes of [off, end) in whole Blocks. After about segmentsMax runs it stops early, at to.
func holesOf(img *image.Image, off, end int64) (holes []record.Extent, to int64, err error) {
	for seen := 0; off < end && seen < segmentsMax; {
		list, err := img.Extents(off, end-off, segmentsAtOnce)
		if err != nil {
			return nil, 0, err
		}
		for _, s := range list {
			x := record.Extent{Lo: roundUp(s.Lo), Hi: s.Hi / Block * Block}
			if s.Hi == end {
				x.Hi = end
			}
			if s.Hole && x.Len() >= holeMin {
				holes = append(holes, x)
			}
		}
		off, seen = list[len(list)-1].Hi, seen+len(list)
	}
	return holes, min(roundUp(off), end), nil
}

func roundUp(off int64) int64 { return (off + Block - 1) / Block * Block }

// holeQuery asks for the holes of [off, end).
func holeQuery(epoch record.Epoch, id uint64, off, end int64) *wire.HashQuery {
	return &wire.HashQuery{Epoch: epoch, ID: id, Offset: off, Length: end - off}
}

// listHoles answers a hole query. If the image cannot be mapped it reports no holes, so that the hash queries that
// follow find the cause.
func (a *Answerer) listHoles(m *wire.HashQuery, out *wire.ExtentData) {
	holes, to, err := holesOf(a.img, m.Offset, min(m.Offset+m.Length, a.img.Size()))
	if err != nil {
		to = m.Offset + min(m.Length, queryMax)
	}
	if to > m.Offset {
		out.Length = to - m.Offset
	}
	for _, x := range holes {
		out.Chunks = append(out.Chunks, wire.Chunk{Offset: x.Lo, Length: x.Len(), Zero: true})
	}
}

// plan is a range of the image, and the parts of it that need no comparison.
type plan struct {
	record.Extent
	holes []record.Extent // ascending and disjoint
}

// planOf validates the answer to a hole query, and returns the master's holes.
func planOf(q *wire.HashQuery, m *wire.ExtentData) (plan, error) {
	if m.Epoch != q.Epoch || m.Offset != q.Offset || m.Length <= 0 || m.Length > q.Length {
		return plan{}, fmt.Errorf("answer %d maps %d bytes at %d in epoch %v, asked were %d at %d in epoch %v", m.ID, m.Length, m.Offset, m.Epoch, q.Length, q.Offset, q.Epoch)
	}
	p := plan{Extent: record.Extent{Lo: m.Offset, Hi: m.Offset + m.Length}}
	for from, i := p.Lo, 0; i < len(m.Chunks); i++ {
		k := &m.Chunks[i]
		if err := within(k, from, p.Hi-from); err != nil {
			return plan{}, fmt.Errorf("answer %d: %w", m.ID, err)
		}
		if !k.Zero {
			return plan{}, fmt.Errorf("answer %d has data at %d, asked were holes", m.ID, k.Offset)
		}
		from = k.Offset + k.Length
		p.holes = append(p.holes, record.Extent{Lo: k.Offset, Hi: from})
	}
	return p, nil
}

// shared narrows p to the holes that img has too. It may shorten p, to bound their number.
func (p plan) shared(img *image.Image) (plan, error) {
	both := plan{Extent: p.Extent}
	for _, x := range p.holes {
		holes, to, err := holesOf(img, x.Lo, x.Hi)
		if err != nil {
			return plan{}, err
		}
		both.holes = append(both.holes, holes...)
		if to < x.Hi || len(both.holes) >= segmentsMax {
			both.Hi = to
			break
		}
	}
	return both, nil
}

// windows yields the ranges to compare, ascending, each of at most windowBytes.
func (p plan) windows() iter.Seq[record.Extent] {
	return func(yield func(record.Extent) bool) {
		for off, holes := p.Lo, p.holes; off < p.Hi; {
			end := p.Hi
			if len(holes) > 0 {
				end = holes[0].Lo
			}
			if off == end {
				off, holes = holes[0].Hi, holes[1:]
				continue
			}
			x := record.Extent{Lo: off, Hi: min(off+windowBytes, end)}
			if !yield(x) {
				return
			}
			off = x.Hi
		}
	}
}

// work estimates the bytes to compare from p.Lo to size, assuming that the rest of the image is as full as p.
func (p plan) work(size int64) int64 {
	n := p.Len()
	for _, x := range p.holes {
		n -= x.Len()
	}
	return n + int64(float64(n)/float64(p.Len())*float64(size-p.Hi))
}
