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

// holesOf returns the holes of x, which are the gaps between the data extents that walk yields. After holesMax holes or
// mapBytes of data it stops early; to is the offset that it has reached.
func holesOf(x record.Extent, walk iter.Seq2[record.Extent, error]) (holes []record.Extent, to int64, err error) {
	p := plan{Extent: record.Extent{Lo: x.Lo, Hi: x.Lo}}
	data := int64(0)
	for found, err := range walk {
		if err != nil {
			return nil, 0, err
		}
		p.skipTo(found.Lo)
		p.Hi = found.Hi
		data += found.Len()
		if len(p.skipped) >= holesMax || data >= mapBytes {
			return p.skipped, p.Hi, nil
		}
	}
	p.skipTo(x.Hi)
	return p.skipped, p.Hi, nil
}

// holeQuery asks for the holes of [off, end).
func holeQuery(epoch record.Epoch, id uint64, off, end int64) *wire.HashQuery {
	return &wire.HashQuery{Epoch: epoch, ID: id, Offset: off, Length: end - off}
}

// listHoles answers a hole query. If the image cannot be mapped it reports no holes, so that the hash queries that
// follow find the cause.
func (a *Answerer) listHoles(m *wire.HashQuery, out *wire.ExtentData) {
	asked := record.Extent{Lo: m.Offset, Hi: min(m.Offset+m.Length, a.img.Size())}
	holes, to, err := holesOf(asked, a.img.Data(asked, 0))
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
	skipped []record.Extent // ascending and disjoint
}

// skipTo extends the plan to off, by bytes that are skipped.
func (p *plan) skipTo(off int64) {
	if off > p.Hi {
		p.skipped = append(p.skipped, record.Extent{Lo: p.Hi, Hi: off})
		p.Hi = off
	}
}

// planOf validates the answer to a hole query, and returns the master's holes.
func planOf(q *wire.HashQuery, m *wire.ExtentData) (plan, error) {
	if m.Epoch != q.Epoch || m.Offset != q.Offset || m.Length <= 0 || m.Length > q.Length {
		return plan{}, fmt.Errorf("the resync's answer %d maps %d bytes at %d in epoch %v, asked were %d at %d in epoch %v", m.ID, m.Length, m.Offset, m.Epoch, q.Length, q.Offset, q.Epoch)
	}
	p := plan{Extent: record.Extent{Lo: m.Offset, Hi: m.Offset + m.Length}}
	for from, i := p.Lo, 0; i < len(m.Chunks); i++ {
		k := &m.Chunks[i]
		if err := within(k, from, p.Hi-from); err != nil {
			return plan{}, fmt.Errorf("answer %d: %w", m.ID, err)
		}
		if !k.Zero {
			return plan{}, fmt.Errorf("the resync's answer %d has data at %d, but only holes were asked for", m.ID, k.Offset)
		}
		from = k.Offset + k.Length
		p.skipped = append(p.skipped, record.Extent{Lo: k.Offset, Hi: from})
	}
	return p, nil
}

// shared returns a plan that skips only those of the master's holes in p that img has too. The plan may end before p
// does, to bound the number of holes.
func (p plan) shared(img *image.Image) (plan, error) {
	both := plan{Extent: p.Extent}
	for _, x := range p.skipped {
		holes, to, err := holesOf(x, img.Stored(x, 0))
		if err != nil {
			return plan{}, err
		}
		both.skipped = append(both.skipped, holes...)
		if to < x.Hi || len(both.skipped) >= holesMax {
			both.Hi = to
			break
		}
	}
	return both, nil
}

// wanted yields the ranges that the plan does not skip, ascending.
func (p plan) wanted() iter.Seq[record.Extent] {
	return func(yield func(record.Extent) bool) {
		off := p.Lo
		for _, x := range p.skipped {
			if off < x.Lo && !yield(record.Extent{Lo: off, Hi: x.Lo}) {
				return
			}
			off = x.Hi
		}
		if off < p.Hi {
			yield(record.Extent{Lo: off, Hi: p.Hi})
		}
	}
}

// work estimates the bytes to compare from p.Lo to size, assuming that the rest of the image is as full as p.
func (p plan) work(size int64) int64 {
	n := p.Len()
	for _, x := range p.skipped {
		n -= x.Len()
	}
	return n + int64(float64(n)/float64(p.Len())*float64(size-p.Hi))
}
