package directory

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// barredNamesMax bounds Volume.Bars. The names with the lowest Turn are dropped.
const barredNamesMax = 16

// NameBars holds the bars that a volume has left on a name when it gave the name up; see writers.ClientMap.Legacy.
type NameBars struct {
	Name string `json:"name"`
	// Turn exceeds the Turn of the volumes that have left bars on the name earlier. Only the highest counts.
	Turn    uint64        `json:"turn"`
	Clients []writers.Bar `json:"clients,omitempty"`
}

// lastBars returns the bars that count for a name, and the volume that has left them.
func (t *Metadata) lastBars(name string) (last NameBars, of record.VolumeID) {
	for _, v := range Find[Volume](t, barsName+name) {
		for _, b := range v.Bars {
			if b.Name == name && compareBars(b, last) < 0 {
				last = b
				of = v.ID
			}
		}
	}
	return last, of
}

// InheritedBars returns the bars that another volume has left on a name, for the volume id that has the name now.
func (t *Metadata) InheritedBars(name string, id record.VolumeID) []writers.Bar {
	if last, of := t.lastBars(name); of != id {
		return last.Clients
	}
	return nil
}

// LeaveBars adds the bars for the next volume of a name to v, unless there neither are nor were any.
func (t *Metadata) LeaveBars(v *Volume, name string, bars []writers.Bar) {
	if last, _ := t.lastBars(name); len(bars) > 0 || len(last.Clients) > 0 {
		v.Bars = mergeBars(v.Bars, []NameBars{{name, last.Turn + 1, bars}})
	}
}

// compareBars puts the later bars first.
func compareBars(a, b NameBars) int { return cmp.Or(cmp.Compare(b.Turn, a.Turn), CompareEncoded(b, a)) }

func mergeBars(a, b []NameBars) (merged []NameBars) {
	for _, x := range slices.SortedFunc(slices.Values(slices.Concat(a, b)), compareBars) {
		if len(merged) < barredNamesMax && !slices.ContainsFunc(merged, func(o NameBars) bool { return o.Name == x.Name }) {
			merged = append(merged, x)
		}
	}
	return merged
}
