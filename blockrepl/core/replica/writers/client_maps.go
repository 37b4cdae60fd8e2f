package writers

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// ClientMaps holds the table at the applied number and at the journal's end. New changes are validated against
// the latter.
type ClientMaps struct {
	Applied  ClientMap
	Numbered ClientMap
	Between  []Change // ascending
}

// Begin resets both tables to applied.
func (t *ClientMaps) Begin(applied ClientMap) {
	*t = ClientMaps{Applied: applied, Numbered: applied.Clone()}
}

// Add appends the journal's next change.
func (t *ClientMaps) Add(c Change, shared bool) {
	t.Between = append(t.Between, c)
	t.Numbered.Apply(&c, shared)
}

// Find inserts a previously unreadable change, unless it is already known.
func (t *ClientMaps) Find(c Change, shared bool) {
	i, there := slices.BinarySearchFunc(t.Between, c.Seq, func(c Change, q record.Seq) int { return cmp.Compare(c.Seq, q) })
	if !there && c.Seq > t.Applied.AsOf {
		t.Between = slices.Insert(t.Between, i, c)
		t.renumber(shared)
	}
}

// Apply advances the applied table to seq.
func (t *ClientMaps) Apply(seq record.Seq, shared bool) {
	for len(t.Between) > 0 && t.Between[0].Seq <= seq {
		t.Applied.Apply(&t.Between[0], shared)
		t.Between = t.Between[1:]
	}
	t.Applied.AsOf = max(t.Applied.AsOf, seq)
}

// Cut forgets the changes above last.
func (t *ClientMaps) Cut(last record.Seq, shared bool) {
	for len(t.Between) > 0 && t.Between[len(t.Between)-1].Seq > last {
		t.Between = t.Between[:len(t.Between)-1]
	}
	t.renumber(shared)
}

// renumber rebuilds the numbered table from the applied one.
func (t *ClientMaps) renumber(shared bool) {
	t.Numbered = t.Applied.Clone()
	for i := range t.Between {
		t.Numbered.Apply(&t.Between[i], shared)
	}
}
