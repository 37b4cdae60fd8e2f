package archive

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestLongDepartureCoversEveryChange(t *testing.T) {
	var list coarseList
	var all []record.Extent
	for i := range int64(5 * departureMax) {
		all = append(all, record.Extent{Lo: i * i * BlockBytes, Hi: (i*i + 1) * BlockBytes})
		list.add(all[i])
	}
	for _, x := range all {
		if !slices.ContainsFunc(list.extents, func(e [2]int64) bool { return e[0] <= x.Lo && x.Hi <= e[1] }) || len(list.extents) > departureMax {
			t.Fatalf("%d extents, which may lack %v", len(list.extents), x)
		}
	}
}

func TestStoredDepartureStaysReadable(t *testing.T) {
	const stored = `{"volume":"01000000-0000-0000-0000-000000000000","epoch":"3.a","number":7,"changed":[[4096,8192]]}`
	d := Departure{record.VolumeID{1}, record.Epoch{Counter: 3, Server: record.MustServerID("a")}, 7, 0, 0, [][2]int64{{4096, 8192}}}
	if got, err := json.Marshal(d); string(got) != stored || err != nil {
		t.Errorf("it is stored as %s (%v)", got, err)
	}
}
