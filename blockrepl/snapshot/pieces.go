package snapshot

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// piece is an extent of the image whose old content is in one record of the log of old contents. The record may hold
// more than this extent.
type piece struct {
	record.Extent
	Seq record.Seq // the number of the record that holds the content
}

// pieces maps byte ranges to records. Where pieces overlap, the first one added wins.
//
// The pieces are disjoint and stored in sorted runs. Each run is at least twice as long as the next, so there
// are few runs and a piece rarely moves.
type pieces struct{ runs [][]piece }

// runLeast is the length at which the last sorted run is full. Until then, new pieces are inserted into that run.
const runLeast = 512

// find returns the first piece that overlaps x.
func (p *pieces) find(x record.Extent) (first piece, ok bool) {
	for _, run := range p.runs {
		i, _ := slices.BinarySearchFunc(run, x.Lo, func(e piece, lo int64) int { return cmp.Compare(e.Hi, lo+1) })
		if i < len(run) && run[i].Overlaps(x) && (!ok || run[i].Lo < first.Lo) {
			first = run[i]
			ok = true
		}
	}
	return first, ok
}

// within appends the pieces that overlap x to list, in ascending order.
func (p *pieces) within(list []piece, x record.Extent) []piece {
	runs := 0
	from := len(list)
	for _, run := range p.runs {
		i, _ := slices.BinarySearchFunc(run, x.Lo, func(e piece, lo int64) int { return cmp.Compare(e.Hi, lo+1) })
		if i < len(run) && run[i].Lo < x.Hi {
			runs++
		}
		for ; i < len(run) && run[i].Lo < x.Hi; i++ {
			list = append(list, run[i])
		}
	}
	if runs > 1 {
		slices.SortFunc(list[from:], func(a, b piece) int { return cmp.Compare(a.Lo, b.Lo) })
	}
	return list
}

// add adds the parts of e that no earlier piece covers.
func (p *pieces) add(e piece) {
	for e.Lo < e.Hi {
		covered, ok := p.find(e.Extent)
		gap := e
		if !ok {
			e.Lo = e.Hi
		} else {
			gap.Hi = covered.Lo
			e.Lo = covered.Hi
		}
		if gap.Lo < gap.Hi {
			p.insert(gap)
		}
	}
}

func (p *pieces) insert(e piece) {
	last := len(p.runs) - 1
	if last < 0 || len(p.runs[last]) >= runLeast {
		p.runs = append(p.runs, nil)
		last++
	}
	i, _ := slices.BinarySearchFunc(p.runs[last], e.Lo, func(o piece, lo int64) int { return cmp.Compare(o.Lo, lo) })
	p.runs[last] = slices.Insert(p.runs[last], i, e)
	if len(p.runs[last]) < runLeast {
		return
	}
	for ; last > 0 && len(p.runs[last-1]) < 2*len(p.runs[last]); last-- {
		p.runs[last-1] = merge(p.runs[last-1], p.runs[last])
		p.runs = p.runs[:last]
	}
}

func merge(a, b []piece) []piece {
	out := make([]piece, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		if a[0].Lo < b[0].Lo {
			out = append(out, a[0])
			a = a[1:]
		} else {
			out = append(out, b[0])
			b = b[1:]
		}
	}
	return append(append(out, a...), b...)
}

// len returns the number of pieces.
func (p *pieces) len() (n int) {
	for _, run := range p.runs {
		n += len(run)
	}
	return n
}
