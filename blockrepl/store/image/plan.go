package image

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// comes from: one group of changes
// does:       reduces it to fewer disk calls with the same result
// goes to:    applyGroup

// run is a sequence of adjacent changes of one kind, which take one call to the disk.
type run struct {
	kind    record.Kind
	lo, hi  int64
	bufs    [][]byte // the data, if the run is a write
	from    *Origin  // where a write may be reflinked from; such a write is never merged with others
	written bool     // writeAll has written it
}

func (r *run) extent() record.Extent { return record.Extent{Lo: r.lo, Hi: r.hi} }

// plan reduces a group of changes to runs, each of which takes one call to the disk. It reuses its slices from group to
// group.
type plan struct {
	order []placed
	runs  []run
	// overlaps is set if the runs from the latest runsOf must be written in their order.
	overlaps bool
}

// placed is a change with its position in the group.
type placed struct {
	*Change
	groupIndex int
}

// runsOf returns the runs (contiguous writes, zeroings or trims) that have the same effect as a group of changes.
// Readers see only the group's result, so it leaves out each change that a later one covers. If the others do not
// overlap, it sorts them and merges all neighbours. Otherwise it keeps their order and merges only consecutive changes.
func (p *plan) runsOf(group []Change) []run {
	p.order = p.order[:0]
	for i := range group {
		if group[i].Len > 0 {
			p.order = append(p.order, placed{&group[i], i})
		}
	}
	slices.SortFunc(p.order, func(a, b placed) int {
		return cmp.Or(cmp.Compare(a.Off, b.Off), cmp.Compare(b.Len, a.Len), cmp.Compare(b.groupIndex, a.groupIndex))
	})
	p.overlaps = p.dropCovered()
	if p.overlaps {
		slices.SortFunc(p.order, func(a, b placed) int { return cmp.Compare(a.groupIndex, b.groupIndex) })
	}
	return p.join()
}

// dropCovered removes changes that lie within a later one, and reports whether any of the rest overlap. It
// compares each only with the change that reaches farthest so far, so it may keep some in a tangle of overlaps.
// p.order must be sorted by offset, the longest and then the latest first.
func (p *plan) dropCovered() (overlaps bool) {
	var far placed
	var end int64
	p.order = slices.DeleteFunc(p.order, func(c placed) bool {
		if c.Off+c.Len <= end && c.groupIndex < far.groupIndex {
			return true
		}
		overlaps = overlaps || c.Off < end
		if c.Off+c.Len > end {
			far = c
			end = c.Off + c.Len
		}
		return false
	})
	return overlaps
}

// join merges adjacent changes in p.order into runs.
func (p *plan) join() []run {
	runs := p.runs[:0]
	for _, c := range p.order {
		last := len(runs) - 1
		if last < 0 || runs[last].kind != c.Kind || runs[last].hi != c.Off || c.From != nil || runs[last].from != nil {
			last++
			if last < cap(runs) {
				runs = runs[:last+1]
			} else {
				runs = append(runs, run{})
			}
			runs[last] = run{kind: c.Kind, lo: c.Off, bufs: runs[last].bufs[:0], from: c.From}
		}
		r := &runs[last]
		r.hi = c.Off + c.Len
		if c.Kind == record.KindWrite {
			r.bufs = append(r.bufs, c.Data)
		}
	}
	p.runs = runs
	return runs
}

// forget drops the references to the group's data but keeps the slices' capacity.
func (p *plan) forget() {
	clear(p.order)
	for i := range p.runs {
		clear(p.runs[i].bufs)
		p.runs[i].from = nil
	}
}
