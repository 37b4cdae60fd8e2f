package writers

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// ClientMaps holds two versions of the client map: Applied as of the last applied record, and Numbered as of the
// journal's end. New changes are validated against Numbered.
type ClientMaps struct {
	Applied  ClientMap
	Numbered ClientMap
	Between  []Change // the changes that lead from Applied to Numbered, in ascending order
}

// Begin resets both client maps to applied.
func (t *ClientMaps) Begin(applied ClientMap) {
	*t = ClientMaps{Applied: applied, Numbered: applied.Clone()}
}

// Add appends the journal's next change.
func (t *ClientMaps) Add(c Change, shared bool) {
	t.Between = append(t.Between, c)
	t.Numbered.Apply(&c, shared)
}

// Find inserts the change of a record that was unreadable earlier, and rebuilds Numbered. It does nothing if the change
// is already known.
func (t *ClientMaps) Find(c Change, shared bool) {
	i, there := slices.BinarySearchFunc(t.Between, c.Seq, func(c Change, q record.Seq) int { return cmp.Compare(c.Seq, q) })
	if !there && c.Seq > t.Applied.AsOf {
		t.Between = slices.Insert(t.Between, i, c)
		t.renumber(shared)
	}
}

// Apply advances the client map Applied through record seq.
func (t *ClientMaps) Apply(seq record.Seq, shared bool) {
	for len(t.Between) > 0 && t.Between[0].Seq <= seq {
		t.Applied.Apply(&t.Between[0], shared)
		t.Between = t.Between[1:]
	}
	t.Applied.passWrites(seq)
}

// Cut forgets the changes above last.
func (t *ClientMaps) Cut(last record.Seq, shared bool) {
	for len(t.Between) > 0 && t.Between[len(t.Between)-1].Seq > last {
		t.Between = t.Between[:len(t.Between)-1]
	}
	t.renumber(shared)
}

// renumber rebuilds the client map Numbered by applying the changes in Between to a copy of Applied.
func (t *ClientMaps) renumber(shared bool) {
	t.Numbered = t.Applied.Clone()
	for i := range t.Between {
		t.Numbered.Apply(&t.Between[i], shared)
	}
}
