package archive

import (
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestPruningSparesSnapshots(t *testing.T) {
	bases := func(numbers ...record.Seq) (list []BaseName) {
		for _, n := range numbers {
			list = append(list, BaseName{At: record.Pos{Seq: n}})
		}
		return list
	}
	at := func(n record.Seq) Snapshot { return Snapshot{Number: n, Time: noon} }
	own := []BaseName{at(15).baseName()}
	for name, c := range map[string]struct {
		keep Keep
		goes []BaseName
	}{
		"it has its own base":       {Keep{Snapshots: []Snapshot{at(15)}, AsOf: 40}, bases(10, 20)},
		"another needs the second":  {Keep{Snapshots: []Snapshot{at(15), at(25)}, AsOf: 40}, bases(10)},
		"another needs the first":   {Keep{Snapshots: []Snapshot{at(15), at(10)}, AsOf: 40}, nil},
		"another precedes them all": {Keep{Snapshots: []Snapshot{at(15), at(5)}, AsOf: 40}, bases(10, 20)},
		"it was removed":            {Keep{AsOf: 40}, append(bases(10, 20), own...)},
		"it is unknown here yet":    {Keep{AsOf: 14}, bases(10, 20)},
	} {
		if old, kept, stay := c.keep.spare(bases(10, 20), bases(30), own); !slices.Equal(old, c.goes) || len(old)+len(kept)+len(stay) != 4 {
			t.Errorf("%s: %v go, %v and %v stay; want that %v go", name, old, kept, stay, c.goes)
		}
	}
}
